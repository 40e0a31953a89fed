"""Ridge on a sentence encoder, beside logistic regression on the mean of its tokens as transformers computes them.

    python -m benchmarks.learning.sentences --dataset_path BANKING77 --label_column category

Both get the same training and test texts; of the workers the worst one counts.
Further flags are those of main.py.
"""

from __future__ import annotations

import dataclasses
import statistics

import torch
from torch import Tensor

from decentralized.benchmarks.harness import POSITIVE, FurtherOptions, Report, benchmark, option
from decentralized.benchmarks.tables import Table
from decentralized.extras.hub.hub_files import import_library
from decentralized.training.core.data_split import load_data
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import load_protocol
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError
from decentralized.workers.evaluation import predictions

FLAGS = "--protocol ridge --model hf:sentence-transformers/all-MiniLM-L6-v2 --dataset_name text --quiet".split()


class Options(FurtherOptions):
    runs: int = option(10, "seeds, each of which holds out other texts for validation", POSITIVE)
    out: str | None = option(None, "JSON file to write")


def embed_texts(name: str, parts: list[Tensor], filling: int) -> list[Tensor]:
    """Return the mean of the states of each text's tokens, computed for one text at a time and so without padding."""
    transformers = import_library("transformers", "this benchmark")
    network = transformers.AutoModel.from_pretrained(name).float().eval()
    first, *_, last = transformers.AutoTokenizer.from_pretrained(name)("a").input_ids

    @torch.no_grad()
    def embed(tokens_T: Tensor) -> Tensor:
        return network(torch.tensor([[first, *tokens_T[tokens_T != filling], last]])).last_hidden_state[0].mean(0)

    return [torch.stack([embed(tokens_T) for tokens_T in part]) for part in parts]


def measure_worst_worker(job: Job) -> float:
    """Train, and return the lowest accuracy of a worker on all test samples."""
    protocol, fleet, targets_m = load_protocol(job.config), job.make_fleet(), job.dataset.test_targets_m
    protocol.check(job)
    for _ in protocol.run(fleet, job):
        pass
    classes_Nm = predictions(fleet.engine, fleet.rows_RD, job.test_samples, torch.arange(len(targets_m)))
    return (classes_Nm.cpu() == targets_m).double().mean(1).min().item()


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Train both with each seed, and tell their test accuracies."""
    from sklearn.linear_model import LogisticRegression

    config = options.parse_further(Config, *FLAGS)
    if not config.model.startswith("hf:"):
        raise UsageError(f"--model {config.model} is not on the Hugging Face hub: give hf:NAME.")
    data = load_data(config)
    train_nF, test_mF = embed_texts(config.model[3:], [data.inputs_n, data.test_inputs_m], data.vocabulary - 1)
    found: dict[str, list[float]] = {config.protocol: [], "logistic regression": []}
    yield Table(["seed", *found])
    for seed in range(config.seed, config.seed + options.runs):
        job = build(dataclasses.replace(config, seed=seed))
        regression = LogisticRegression(max_iter=2000).fit(train_nF[job.train_ids], data.targets_n[job.train_ids])
        found[config.protocol].append(measure_worst_worker(job))
        found["logistic regression"].append(float(regression.score(test_mF, data.test_targets_m)))
        yield [seed, *(f"{100 * values[-1]:.2f} %" for values in found.values())]
    yield ["mean", *(f"{100 * statistics.mean(values):.2f} %" for values in found.values())]
    yield found


if __name__ == "__main__":
    raise SystemExit(main())
