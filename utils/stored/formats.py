"""The version of what the project stores, and of the rules by which it trains: one number, the format.

    1  (commit d28febd)  runs are not bound to their data, nor checkpoints to their run; scores and models have no
                         digest; pruned runs do not list their samples
    2  (commit 4877c18)  no file says its format
    3  (commit 974456b)  config.json, checkpoints, models, scores, jobs and ledgers say it
    4  (commit 23af286)
    5  (commit f8c450e)
    6  (commit ebb0c73)
    7  (commit 1046402)
    8

What an older version stored opens in every later one, and a run continues by the rules that it began with
(``Execution.rules``), as does its replay. The names below say from which format on a rule holds; other files compare a
run's ``rules`` with them. Whoever changes a format or a rule adds a line here, the code that reads the older one, and a
small stored run to tests/released/. docs/development/formats.md has the table for users.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from decentralized.utils.errors import UsageError

FORMAT = 8

EXACT_SUBSET = 2  # --max_train takes exactly this number; before, each class rounded by itself
OWN_SMOOTH_WEIGHTS = 2  # cnn_smooth has an initialization of its own; before, that of PyTorch
SERVER_KEEPS_STATISTICS = 2  # --server_momentum leaves the statistics of BatchNorm alone

PIXELS_AS_SEEN = 3  # pictures are grey by their pixels, share a range where they have over 8 bits, and lie on white
RECORDED_READING = 3  # runs record how images are read
FURTHER_PARTS = 3  # folders such as val, and Train in any case, are parts of the data
ANY_TABLES = 3  # time series are read as people write them; before, by data/readers/time_series/legacy.py
DEFAULTS_BY_DATA = 3  # the command line has defaults for time series and texts
IMAGENET_COLOURS = 3  # --pretrained normalizes colours as the data were that its weights come from
SEEDED_DROPOUT = 3  # dropout draws by the seed of the run; before, such networks were refused
REFUSED_CONSTANTS = 3  # data whose inputs are all equal are refused
BATCHES_BY_CHANCE = 3  # private runs draw each sample by chance; before, they went through their shards in passes
WEIGHTED_VARIATES = 3  # scaffold weighs control variates as it weighs models
SIMPLE_FORECASTS = 3  # summaries of time series name simple forecasts to beat

ENDS_AT_BEST_ROUND = 4  # --patience ends with the state after the best round; before, after the last one
NO_FALSE_CONSENSUS = 4  # the mean of workers that never communicate is not called the model of the run
RECOGNIZED_DATA = 4  # --dataset_path alone says which data set it is
NETWORKS_SAY_LANGUAGE = 4  # a network says itself whether it models language; before, gpt alone did
HELD_OUT_TEXTS = 4  # texts are cut for testing and validation before a tokenizer learns
WITHOUT_README = 4  # texts about the tables beside time series are left out; before, they were an error
IMAGE_DEFAULTS_TO_SCORE = 4  # main_pruned.py has defaults for images, whose scores predict retraining
FILLED_CELLS = 4  # of the sheets of a workbook the one with the most filled cells is read

LABELS_AS_VALUES = 5  # 1.0 is 1, -1 beside 0 is no label, and a letter is the same however it is stored
NAMES_BELOW_TITLES = 5  # tables of labels may have a title above the names of their columns
TEXTS_IN_ORDER = 5  # the test set of a table of texts is drawn by their order; before, by the digits of their lines
OWN_NOTATION = 5  # each table of series has its own decimal mark, order of dates and units; sites have one spelling
PLAIN_QUOTES = 5  # quotation marks are letters where no cell of a table needs them
SIMPLE_MODELS = 5  # summaries of tables and texts name simple models to beat
SMALL_SHARE_IN_D2 = 5  # D2 adds as little of the identity to a mixing matrix as it needs; before, one half
JUDGED_BY_ERROR = 5  # scores of data with classes refer to the expected error; before, to the loss
SHARED_FROZEN = 5  # workers share frozen parts of a network; before, each had them in its row

ENLARGED_WEIGHTS = 6  # networks with --smooth_layers begin with larger weights before BatchNorm

HEAD_ON_MAP = 7  # the last layer of resnet9_smooth reads the feature map; before, the name meant resnet9_pooled
ALL_ROUGH_LAYERS = 7  # --smooth_layers also replaces Hardsigmoid, 1D and adaptive max-pooling, and reused layers

AVERAGE_AT_ANY_END = 8  # --final_average also where --max_rounds or --patience ends a run
RIDGE_FOLLOWS_FLAGS = 8  # ridge counts --class_weights, and solves and differentiates at --max_rounds
RELATIVE_CONSTANTS = 8  # ridge takes a feature for constant where its variance is the rounding of its sums
DEFAULTS_OF_RECOGNIZED = 8  # main_pruned.py leaves out its defaults for images where it has recognized other data
ADAM_FOR_SQUEEZENET = 8  # the command line trains squeezenet with AdamW; before, with SGD, which stays near chance
CURVES_OF_SHORT_RUNS = 8  # a run is evaluated a few times, whatever that costs; before, at least at its end


def resolve_network(name: str, rules: int) -> str:
    """Return the current name of the network that a name means in a format."""
    return "resnet9_pooled" if name == "resnet9_smooth" and rules < HEAD_ON_MAP else name


class NewerFormat(UsageError):
    """The file is whole; this version is too old for it."""


def check_format(path: object, record: Any) -> None:
    """Raises :class:`NewerFormat` where what a file says of itself names a newer version."""
    said = record.get("format") if isinstance(record, Mapping) else None
    if isinstance(said, int) and said > FORMAT:
        raise NewerFormat(
            f"{path} was written by a newer version (format {said}; this version reads up to {FORMAT}): update this "
            "project."
        )
