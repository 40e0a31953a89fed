"""A wrong label behind a wrong prediction: is it among the training samples to look at first?

    python -m benchmarks.scores.blame                       digits, 10 % of the training labels flipped, five seeds
    python -m benchmarks.scores.blame --epochs 5

For each wrong prediction on the test set five training samples are looked at: the most harmful ones by ``--explain``,
or the nearest ones in the space of the last layer's inputs (of all classes, or of the class that was predicted).
Further flags are those of main_pruned.py. Means over seeds with 95 % t intervals.
"""

from __future__ import annotations

from collections import defaultdict

import torch
from torch import Tensor

from decentralized.attribution.method import weigh_workers
from decentralized.benchmarks.common import cell
from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.scores.stages import open_stages, parse_temporary
from decentralized.benchmarks.tables import Table
from decentralized.extras.explain import find_queries
from decentralized.scoring.query_scores import score_predictions
from decentralized.scoring.stage1 import Stage1

LOOKED_AT = 5
DEFAULTS = "--model mlp --num_workers 6 --epochs 12 --flip_labels 0.1"


def looked_at(stage1: Stage1) -> dict[str, Tensor]:
    """For each way to choose: ids [Q, 5] of training samples to look at for the wrong predictions."""
    run, job = stage1.run, stage1.job
    queries = find_queries(stage1, ["wrong"])
    scores_Qm = score_predictions(stage1, "cascade", queries)[:, job.train_ids]
    with run.judged_by(queries.ids_Q, job.test_samples):
        layer = run.last_layer(weigh_workers(run.num_workers, "consensus"))
    with torch.no_grad():
        predicted_Q = layer.head(layer.val_features).argmax(1)
    far_Qm = torch.cdist(layer.val_features.double(), layer.train_features.double())
    other_Qm = predicted_Q[:, None] != layer.train_targets
    ways = {
        "--explain": scores_Qm,
        "nearest": far_Qm,
        "nearest of the predicted class": far_Qm.masked_fill(other_Qm, float("inf")),
    }
    return {name: job.train_ids[order.argsort(1)[:, :LOOKED_AT]] for name, order in ways.items()}


class Options(FurtherOptions):
    runs: int = option(5, "seeds", POSITIVE)


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Count the flipped labels among the samples that each way looks at."""
    any_flipped, share, wrong = defaultdict(list), defaultdict(list), []
    for stage1 in open_stages(parse_temporary(options, *DEFAULTS.split()), options.runs):
        flipped = torch.tensor(stage1.job.corruption["flipped"])
        for name, ids_Q5 in looked_at(stage1).items():
            bad_Q5 = torch.isin(ids_Q5, flipped)
            any_flipped[name].append(bad_Q5.any(1).double().mean().item())
            share[name].append(bad_Q5.double().mean().item())
        wrong.append(len(bad_Q5))
    rows = [[name, *(cell(one[name], 100, 0, share=True) for one in (any_flipped, share))] for name in share]
    yield f"wrong predictions by seed: {', '.join(map(str, wrong))}"
    yield Table(["five training samples by", "% of predictions with a flipped one among them", "% flipped"], rows)


if __name__ == "__main__":
    raise SystemExit(main())
