"""The version of what the project stores, and of the rules by which it trains: one number, the format.

    1  (commit d28febd)  runs are not bound to their data, nor checkpoints to their run; scores and models have no
                         digest; pruned runs do not list their samples
    2  (commit 4877c18)  no file says its format
    3  (commit 974456b)  config.json, checkpoints, models, scores, jobs and ledgers say it
    4  (commit 23af286)
    5  (commit f8c450e)
    6  (commit ebb0c73)
    7  (commit 1046402)
    8  (commit 5c3ca8e)
    9  (commit 88569aa)
    10 (commit b07667e)
    11 (commit 2cb8928)
    12 (commit aee58c9)
    13 (commit 28be60f)
    14 (commit c759a81)
    15 (commit fd09e5d)
    16 (commit a5b39e7)
    17 (commit 0bc5290)
    18 (commit 9de65e4)

What an older version stored opens in every later one, and a run continues by the rules that it began with
(``Execution.rules``), as does its replay. :class:`Rules` says from which format on a rule holds, and other files ask
it by name: ``options.rules.has_plain_quotes``. Whole functions for older formats lie in the legacy.py of their folder.
Whoever changes a format or a rule adds it here, the code that reads the older one, and a small stored run to
tests/released/. docs/development/formats.md has the table for users.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from decentralized.utils.errors import UsageError

FORMAT = 18


class Since:
    """A rule that holds from a format on."""

    def __init__(self, first_format: int):
        self.first_format = first_format

    def __get__(self, rules: int | None, owner: type | None = None) -> bool:
        return (FORMAT if rules is None else rules) >= self.first_format  # asked of the class: today's rules


class Rules(int):
    """The number of a format, as records and flags have it, with a truth value for each rule that it may follow."""

    __slots__ = ()

    @classmethod
    def before(cls, rule: str) -> Rules:
        """Return the last rules without the rule of this name."""
        return cls(vars(cls)[rule].first_format - 1)

    # --max_train takes exactly this number; before, each class rounded by itself
    has_exact_subset = Since(2)
    # cnn_smooth has an initialization of its own; before, that of PyTorch
    has_own_smooth_weights = Since(2)
    # --server_momentum leaves the statistics of BatchNorm alone
    has_plain_server_statistics = Since(2)

    # pictures are grey by their pixels, share a range where they have over 8 bits, and lie on white
    has_pixels_as_seen = Since(3)
    # runs record how images are read
    has_recorded_reading = Since(3)
    # folders such as val, and Train in any case, are parts of the data
    has_further_parts = Since(3)
    # time series are read as people write them; before, by data/readers/time_series/legacy.py
    has_any_tables = Since(3)
    # the command line has defaults for time series and texts
    has_defaults_by_data = Since(3)
    # --pretrained normalizes colours as the data were that its weights come from
    has_imagenet_colours = Since(3)
    # dropout draws by the seed of the run; before, such networks were refused
    has_seeded_dropout = Since(3)
    # data whose inputs are all equal are refused
    has_refused_constants = Since(3)
    # private runs draw each sample by chance; before, they went through their shards in passes
    has_batches_by_chance = Since(3)
    # scaffold weighs control variates as it weighs models
    has_weighted_variates = Since(3)
    # summaries of time series name simple forecasts to beat
    has_simple_forecasts = Since(3)

    # --patience ends with the state after the best round; before, after the last one
    has_end_at_best_round = Since(4)
    # the mean of workers that never communicate is not called the model of the run
    has_consensus_check = Since(4)
    # --dataset_path alone says which data set it is
    has_recognized_data = Since(4)
    # a network says itself whether it models language; before, gpt alone did
    has_declared_language = Since(4)
    # texts are cut for testing and validation before a tokenizer learns
    has_held_out_texts = Since(4)
    # texts about the tables beside time series are left out; before, they were an error
    has_ignored_readme = Since(4)
    # main_pruned.py has defaults for images, whose scores predict retraining
    has_image_defaults_to_score = Since(4)
    # of the sheets of a workbook the one with the most filled cells is read
    has_filled_cells = Since(4)

    # 1.0 is 1, -1 beside 0 is no label, and a letter is the same however it is stored
    has_labels_as_values = Since(5)
    # tables of labels may have a title above the names of their columns
    has_names_below_titles = Since(5)
    # the test set of a table of texts is drawn by their order; before, by the digits of their lines
    has_texts_in_order = Since(5)
    # each table of series has its own decimal mark, order of dates and units; sites have one spelling
    has_own_notation = Since(5)
    # quotation marks are letters where no cell of a table needs them
    has_plain_quotes = Since(5)
    # summaries of tables and texts name simple models to beat
    has_simple_models = Since(5)
    # D2 adds as little of the identity to a mixing matrix as it needs; before, one half
    has_small_share_in_d2 = Since(5)
    # scores of data with classes refer to the expected error; before, to the loss
    is_judged_by_error = Since(5)
    # workers share frozen parts of a network; before, each had them in its row
    has_shared_frozen = Since(5)

    # networks with --smooth_layers begin with larger weights before BatchNorm
    has_enlarged_weights = Since(6)

    # the last layer of resnet9_smooth reads the feature map; before, the name meant resnet9_pooled
    has_head_on_map = Since(7)
    # --smooth_layers also replaces Hardsigmoid, 1D and adaptive max-pooling, and reused layers
    has_all_rough_layers = Since(7)

    # --final_average also where --max_rounds or --patience ends a run
    has_average_at_any_end = Since(8)
    # ridge counts --class_weights, and solves and differentiates at --max_rounds
    has_flags_in_ridge = Since(8)
    # ridge takes a feature for constant where its variance is the rounding of its sums
    has_relative_constants = Since(8)
    # main_pruned.py leaves out its defaults for images where it has recognized other data
    has_defaults_of_recognized = Since(8)
    # the command line trains squeezenet with AdamW; before, with SGD, which stays near chance
    has_adam_for_squeezenet = Since(8)
    # a run is evaluated a few times, whatever that costs; before, at least at its end
    has_curves_of_short_runs = Since(8)
    # pruning keeps a cover of each worker's data; before, the highest scores
    has_cover = Since(8)
    # weights that a run starts from keep their scaling, columns, classes and LoRA matrices; before, their values alone
    has_kept_meaning = Since(8)
    # published networks pool, resize and end texts as they were trained, and a run is bound to their weights
    has_published_use = Since(8)
    # a function that builds a network draws by the seed of the run from NumPy and Python too; before, from PyTorch
    has_seeded_builders = Since(8)
    # tables and DataFrames are read by a description of each column; before, by data/readers/legacy.py
    has_described_columns = Since(8)
    # series, texts, labels, positions and graphs find their header and notation as tables do
    has_one_table_path = Since(8)
    # tables have a network, a scaling and a length of training of their own
    has_table_defaults = Since(8)
    # where workers are the owners of the data, samples count alike; before, workers did, and always under Adam
    has_weighted_owners = Since(8)

    # ridge chooses a penalty that copies of samples do not mislead; before, an exact fit could look perfect
    has_ridge_for_copies = Since(9)
    # drawn test and validation sets follow the content of samples, and keep copies on one side; before, their order
    has_draw_by_content = Since(9)
    # images of a reader that gives tensors are cropped and padded where files are; before, up to a pixel apart
    has_one_image_fit = Since(9)
    # simple models get the class weights of the run, and are compared by the metric that these weights aim at
    has_weighted_simple_models = Since(9)
    # a header of several rows gives one name to each column; before, its other rows were titles or samples
    has_joined_headers = Since(9)
    # folders such as site=bonn are columns of the tables in them; before, these columns were lost
    has_folder_columns = Since(9)
    # durations in sheets, long whole numbers in Parquet, and short years and weights in ARFF keep their meaning
    has_exact_cells = Since(9)
    # published networks get the border that timm asks for; modules of sentence encoders are followed or refused
    has_all_published_settings = Since(9)
    # the check of labels counts misfiled batches and copies with different labels; before, it could miss both
    has_misfiled_labels = Since(9)
    # a run with named owners ends with a personal model for each, unasked
    has_personal_models = Since(9)
    # the messages of a team are sealed for one run; before, for all runs of the team's file
    has_seals_of_run = Since(9)
    # owners refuse each other whenever they connect with different versions; before, only when they first agreed
    has_one_version = Since(9)
    # a small owner follows the larger ones' guesses, holds out no more than its share, and trusts a good team's model
    has_small_owners = Since(9)
    # with --group_column an owner names a category that five groups have; before, five rows sufficed
    has_categories_of_groups = Since(9)
    # a team file may ask for --secure_aggregation or --epsilon
    has_masked_rounds = Since(9)
    # the rows of real owners are the same on every device; before, a GPU padded them
    has_portable_rows = Since(9)
    # owners compare defaults, the answers of their networks, their model files and a check word in every masked sum
    has_checked_teams = Since(9)
    # masked sums keep tiny statistics and gradients; before, these were rounded to zero
    has_fine_sums = Since(9)

    # evaluations record the loss on some test samples, and both stages of a pruning are evaluated at the same rounds
    has_test_curve = Since(10)
    # pruning removes the samples of least influence where it keeps a large share; before, it kept a cover
    has_influence_selection = Since(10)
    # in a large run, dice, delete and the label check of a pruning make fewer passes over the samples
    has_cheaper_scores = Since(10)
    # a summary says that its model is no better than guessing
    has_guessing_check = Since(10)
    # in a table, a customary code such as -999 is a missing value if it lies far from the other values
    has_missing_codes = Since(10)
    # a column that is constant at each owner is left out, unless its kind is stated
    has_no_owner_names = Since(10)
    # readers skip the folders of runs; private teams refuse a cell whose lines could be rows
    has_separate_rows = Since(10)
    # ridge scales its outputs by the share of the variance that it explains under cross-validation
    has_calibrated_ridge = Since(10)
    # a table with many columns for its rows gets mlp_wide
    has_wide_table_default = Since(10)
    # a table of labels tells files of one name apart by their folders
    has_labels_by_folder = Since(10)
    # --image_fit also applies to arrays of images
    has_fitted_arrays = Since(10)

    # published networks keep their first layer, and are adapted to fine-tuning; before, small images got a random one
    has_fine_tuning = Since(11)
    # a BatchNorm that the user's code has set to evaluation keeps its statistics
    has_fixed_statistics = Since(11)
    # from random weights, residual branches start at zero, and ResNets and SqueezeNet warm up
    has_gentle_start = Since(11)
    # --model_B has its own defaults and weights; before, those of stage 1
    has_own_second_network = Since(11)
    # short runs of large networks evaluate fewer samples
    has_cheaper_curves = Since(11)
    # a small cover has no weights if the network memorizes many samples
    has_typical_cover = Since(11)
    # where many labels are wrong, --selection influence also removes those next in line
    has_further_suspects = Since(11)
    # the names in --weights lose the prefixes of wrappers
    has_unwrapped_weights = Since(11)
    # the columns sender and receiver of a graph file are read by their names; before, the first one received
    has_named_senders = Since(11)
    # --alpha sets the concentration of --partition preference
    has_alpha_for_preference = Since(11)
    # DiLoCo ignores --absent_workers and --lost_messages
    has_reliable_diloco = Since(11)
    # each column of a time series has its own codes for missing values
    has_codes_by_column = Since(11)
    # a site is named after its whole file; before, the name ended at the first dot
    has_dots_in_sites = Since(11)
    # arrays of 0, 1 and NaN are multi-label targets; before, regression targets
    has_unknown_labels_in_arrays = Since(11)

    # a frozen network gets texts without padding; before, all had the length of the longest, which rounds differently
    has_unpadded_texts = Since(12)
    # the classes of Datasets are matched by name, and a sampler can balance them
    has_followed_datasets = Since(12)
    # --selection ccs first removes a classifier's lowest margins; before, the largest absolute scores
    has_margins_in_ccs = Since(12)
    # every network of timm ends in one linear layer; before, some had two heads or a convolution
    has_one_linear_head = Since(12)
    # pretrained GoogLeNet and Inception get pixels from -1 to 1; before, ImageNet's normalization
    has_inception_pixels = Since(12)
    # --weights may have the names of torchvision's files of DenseNet and ViT; before, these layers stayed random
    has_updated_names = Since(12)
    # a network with a narrow, strided 1x1 convolution is not laid out channels_last; before, PyTorch could crash on it
    has_safe_layout = Since(12)
    # all readers of a column split refuse a mistyped cell, train on an empty one, and validate on the rows marked val
    has_checked_parts = Since(12)
    # classifiers are pruned by --selection triage; before, by influence, cover or top
    has_triage = Since(12)

    # each owner permutes its validation samples before it deals them out to folds; before, it kept their order
    has_permuted_folds = Since(13)
    # columns of checked labels, and those that cleaned.csv has added, are no inputs
    has_label_copies = Since(13)
    # all commands share one label check, which never learns from test labels; before, a pruning had its own
    has_one_label_check = Since(13)
    # --wrong_labels relabel of a run with --keep_samples trains on these; before, on all samples
    has_kept_samples_in_relabel = Since(13)
    # lists, objects and bytes in cells are vectors, labels and files; before, they were read as printed
    has_nested_cells = Since(13)
    # names such as noisy_train are parts; before, only the whole name counted, or the first word of some tables
    has_longer_part_names = Since(13)
    # annotators vote, rejected labels and abstentions are missing, and held-out labels get the spelling of training
    has_annotations = Since(13)
    # JSON and Arrow files are tables, and a list of paths and classes may have commas and blanks in both
    has_record_files = Since(13)
    # a sentence encoder that is built on a decoder embeds texts; before, it was trained as a language model
    has_decoders_as_encoders = Since(13)
    # a sentence encoder reads as many tokens as it states, unless --context is given; before, 256
    has_stated_length = Since(13)

    # the refit and the simulation's test of harm draw their folds by the seed; before, they followed the rows' order
    has_drawn_folds = Since(14)
    # a class that the checked validation samples lack keeps its labels; before, a correction could erase it
    has_spared_classes = Since(14)
    # with many classes, the label check calibrates in fewer steps, and the test of harm has fewer folds
    has_quick_calibration = Since(14)
    # a frozen network gets a text alone from 64 tokens on; before, from 144
    has_lone_long_texts = Since(14)
    # --explain takes kfac where cascade is unreliable or impossible; before, always cascade
    has_kfac_explanations = Since(14)
    # where checked samples lack cheap labels, a correction needs further evidence against a label
    has_guarded_correction = Since(14)
    # a folder of another split beside train, such as SVHN's extra, is left out; before, it joined the training
    has_no_extra_folders = Since(14)
    # all tables share one order of label names, which begins with label; before, category came first
    has_column_roles = Since(14)
    # checked labels have the reader's spellings and missing values, and test labels add no class
    has_shared_label_reading = Since(14)
    # checked rows and sheets keep the groups of --group_column whole; before, they divided single rows
    has_checked_groups = Since(14)
    # Label Studio, Prodigy and doccano have readers of their own; before, general guesses read their exports
    has_tool_readers = Since(14)

    # from random weights, ResNets start with small convolutions and live branches; before, with branches at zero
    has_quick_resnets = Since(15)
    # a class whose cheap labels the checked samples refute is corrected; before, it was spared too
    has_refuted_classes = Since(15)
    # a copy of the checks agrees with them class by class; before, a column of mostly zeros could pass for one
    has_copies_by_class = Since(15)
    # the folds of the refit keep groups whole; before, they divided single rows
    has_grouped_folds = Since(15)
    # a real owner's job knows its groups, for these folds and for its sheet; before, it lost them
    has_groups_at_owners = Since(15)
    # the refit averages several draws of its folds; before, it took one
    has_averaged_folds = Since(15)
    # with checked labels, a pruning orders each sample by its own doubt; before, the first ids had a test sample's
    has_own_doubts = Since(15)
    # cleaned.csv marks the wrong labels, and gives spared ones no probability; before, these had 1
    has_wrong_label_column = Since(15)
    # scores.csv also marks the wrong labels of samples without weight
    has_all_wrong_labels_in_scores = Since(15)
    # after a short training of a large run, three models judge the labels; before, eight did
    has_three_judging_models = Since(15)
    # kfac damps each input by its own size, and skips a language model's padding; before, it damped all inputs alike
    has_damping_by_column = Since(15)

    # a pruning of a published data set leaves its test labels to check_labels; before, it judged them too
    has_deferred_test_labels = Since(16)
    # checked samples with other class shares than the training are weighted; before, the refit learned their shares
    has_weighted_checks = Since(16)
    # a class whose rows the checker has skipped keeps its labels; before, five wrong cheap labels refuted it
    has_skipped_classes = Since(16)
    # the column leave_out of a sheet removes samples; before, it was ignored
    has_leave_out_in_sheets = Since(16)
    # a frozen network of torchvision enlarges small images; before, it got them as they were
    has_enlarged_frozen = Since(16)
    # image networks of the hub are fine-tuned at a small rate, with a head from zero; before, like random weights
    has_hub_fine_tuning = Since(16)
    # DICE and Delete centre their gradient, at stored late models; before, they had only the published formulas
    has_centred_scores = Since(16)
    # a continued stage 2 makes at least 60 steps, if stage 1 has; before, a quarter of its steps, however few
    has_shortest_continuation = Since(16)
    # --stage2_epochs alone moves the milestones; before, only beside --stage2_from stage1
    has_scaled_milestones = Since(16)
    # the random control of auto and drop is drawn from all samples; before, it copied each worker's count
    has_uniform_control = Since(16)
    # every control has the workers' weights of its stage 2; before, that on all samples only if it continued
    has_weighted_controls = Since(16)
    # cleaned.csv names what has removed or relabelled a row; before, it lacked these two columns
    has_reason_columns = Since(16)
    # after a stage 2 on all samples, cleaned.csv removes none; before, it kept the removals of the pruning before it
    has_removals_of_last_model = Since(16)

    # a simple model that would cost too much beside the training is left out; before, all were fitted
    has_affordable_simple_models = Since(17)
    # DICE and Delete default to their published formulas where these predict retraining better; before, to the centred
    has_formula_by_training = Since(17)
    # after a short training on photographs, two models and one quick fit judge the labels; before, three or eight
    has_brief_label_check = Since(17)
    # a continued pruning that removes nothing has no controls; before, they repeated it
    has_distinct_controls = Since(17)
    # --wrong_labels continues for the given --stage2_epochs even if no label is wrong; before, it trained nothing
    has_epochs_without_corrections = Since(17)
    # the configuration of a hub's network decides how it is fine-tuned; before, its name did
    has_family_by_content = Since(17)
    # a ridge regression judges a label without similar images, or without its --group_column; before, they vouched
    has_related_groups = Since(17)
    # the label check learns nothing from checked samples that were picked, and weighs none that were drawn by their
    # cheap labels; before, it took both for a draw by their true classes
    has_random_checks_only = Since(17)
    # under gossip, a ResNet from random weights has small batches and weighted workers; before, the general defaults
    has_resnet_recipe = Since(17)
    # ResNets and the quick networks get crops in long trainings; before, the first always and the others never
    has_crops_by_length = Since(17)
    # the columns of a team's tables share their masked sums; before, each had its own
    has_joint_counts = Since(17)
    # a team draws its random control as a simulation does; before, each owner drew as many samples as it kept
    has_shared_control = Since(17)

    # --amp covers frozen networks and the pass of the final model, but no lone last layer; before, only the workers
    has_amp_for_features = Since(18)
    # under --amp, each use of a weight has its own cast; before, threads shared a cache, and rounded by their timing
    has_own_casts = Since(18)
    # without oneDNN, as on Apple silicon, convolutions take PyTorch's own kernel; before, the slower one of NNPACK
    has_plain_convolutions = Since(18)
    # the workers' kept samples add up to the share; before, each worker rounded its own number
    has_exact_share = Since(18)
    # of large data, triage keeps the influential samples; before, always a cover
    has_influential_triage = Since(18)
    # --model_B takes all that a stored stage 1 was given; before, only what differed from its defaults
    has_recorded_choices = Since(18)
    # records count the epochs that whole rounds amount to; before, those that were asked for
    has_true_length = Since(18)
    # a team sums whether checked samples are picked, and whether stage 1 guesses; before, it always gave a verdict
    has_guarded_team_verdict = Since(18)


def record_rules(rules: int) -> dict[str, int]:
    """Return what the ``reading`` of a model says of the rules by which tables were read; nothing before format 9."""
    return {"rules": int(rules)} if Rules(rules).has_joined_headers else {}


def recall_rules(reading: Mapping[str, Any]) -> Rules:
    """Return the rules by which a model reads new tables."""
    return Rules(reading.get("rules", Rules.before("has_joined_headers")))


def resolve_network(name: str, rules: int) -> str:
    """Return the current name of the network that a name means in a format."""
    return "resnet9_pooled" if name == "resnet9_smooth" and not Rules(rules).has_head_on_map else name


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
