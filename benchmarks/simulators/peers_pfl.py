"""The side of pfl-research in ``benchmarks.simulators.peers``, in an environment with pfl, torch and safetensors:

    python -m torch.distributed.run --nproc_per_node=2 -m benchmarks.simulators.peers_pfl JOB [channels_last]

FederatedAveraging on its SimulatedBackend as shipped, a process a core, set up as its benchmark of image classification
is.
"""

from __future__ import annotations

import os
import sys
from functools import partial

import numpy as np
import torch
import torch.nn.functional as F
from pfl.aggregate.simulate import SimulatedBackend
from pfl.algorithm.base import NNAlgorithmParams
from pfl.algorithm.federated_averaging import FederatedAveraging
from pfl.callback.base import TrainingProcessCallback
from pfl.data.dataset import Dataset
from pfl.data.federated_dataset import FederatedDataset
from pfl.data.sampling import get_user_sampler
from pfl.hyperparam import NNEvalHyperParams, NNTrainHyperParams
from pfl.internal.ops import get_ops
from pfl.metrics import Metrics, Weighted
from pfl.model.pytorch import PyTorchModel
from torch import Tensor, nn

from decentralized.benchmarks.simulators.peers_jobs import BATCH, JOBS, LR, MOMENTUM, REPLY, SEED, Turns, layout_of


class Model(nn.Module):
    """The network, as pfl wants it: with ``loss`` and ``metrics``."""

    def __init__(self, network: nn.Module):
        super().__init__()
        self.network, self.seen, self.steps = network, torch.zeros(()), 0

    def loss(self, inputs: Tensor, labels: Tensor) -> Tensor:
        """Of a batch; the losses of a round are added."""
        loss = F.cross_entropy(self.network(inputs), labels)
        self.seen += loss.detach()
        self.steps += 1
        return loss

    @torch.no_grad()
    def metrics(self, inputs: Tensor, labels: Tensor) -> dict[str, Weighted]:
        """pfl asks for it, and never calls it here."""
        return {"loss": Weighted(F.cross_entropy(self.network(inputs), labels, reduction="sum").item(), len(inputs))}


class Reporter(TrainingProcessCallback):
    """After every round: the mean training loss of all processes, and whether to go on."""

    def __init__(self) -> None:
        self.number, self.turns = 0, None
        if get_ops().distributed.global_rank == 0:  # torchrun was given the pipe, and its processes do not inherit it
            pipe = f"/proc/{os.getppid()}/fd/{os.environ[REPLY]}"
            os.environ[REPLY] = str(os.open(pipe, os.O_WRONLY))
            self.turns = Turns()

    def after_central_iteration(
        self, aggregate_metrics: Metrics, model: PyTorchModel, *, central_iteration: int
    ) -> tuple[bool, Metrics]:
        """Report; stop where nobody asks any more."""
        distributed, module = get_ops().distributed, model.pytorch_model
        (seen,) = distributed.all_reduce([torch.stack([module.seen, torch.tensor(float(module.steps))])])
        module.seen, module.steps = torch.zeros(()), 0
        self.number += 1
        over = 0.0
        try:
            if self.turns is not None:
                self.turns.after_round((seen[0] / seen[1]).item())
        except EOFError:
            over = 1.0
        (over,) = distributed.all_reduce([torch.tensor([over])])
        return bool(over), Metrics()


def main() -> None:
    """Train until the parent has had enough."""
    job, layout = JOBS[sys.argv[1]], layout_of(sys.argv[2:])
    torch.set_num_threads(1)
    np.random.seed(SEED)
    images, labels_n = job.data()
    inputs = (images.float() / 255 - 0.5) / 0.5
    reporter = Reporter()

    def user_data(node: int) -> Dataset:
        ids = job.epoch(node, reporter.number)
        return Dataset(raw_data=[inputs[ids].contiguous(memory_format=layout), labels_n[ids]], user_id=str(node))

    module = Model(job.network().to(memory_format=layout))  # type: ignore[call-overload]
    model = PyTorchModel(
        model=module, local_optimizer_create=partial(torch.optim.SGD, momentum=MOMENTUM),
        central_optimizer=torch.optim.SGD(module.parameters(), lr=1.0),
    )  # fmt: skip
    users = FederatedDataset(user_data, get_user_sampler("minimize_reuse", list(range(job.nodes))))
    FederatedAveraging().run(
        algorithm_params=NNAlgorithmParams(
            central_num_iterations=10**9, evaluation_frequency=10**9, train_cohort_size=job.nodes, val_cohort_size=0
        ),
        backend=SimulatedBackend(training_data=users, val_data=users),
        model=model,
        model_train_params=NNTrainHyperParams(local_learning_rate=LR, local_num_epochs=1, local_batch_size=BATCH),
        model_eval_params=NNEvalHyperParams(local_batch_size=512),
        callbacks=[reporter],
        send_metrics_to_platform=False,
    )


if __name__ == "__main__":
    main()
