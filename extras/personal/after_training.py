"""Give a run its personal models when its training has ended.

Legend: D floats of a row.
"""

from __future__ import annotations

from collections.abc import Callable

import torch
from torch import Tensor

from decentralized.extras.personal.all_owners import make_personal_models, report_obstacle, wants_personal_models
from decentralized.extras.personal.own_tests import save_alone_tests, save_personal_tests
from decentralized.extras.personal.owners import Owner, list_owners
from decentralized.storage.folder_reader import RunFolder
from decentralized.training.ending import Trainer


def prepare_personal_models(trainer: Trainer) -> Callable[[Tensor], None]:
    """Return the function by which the leading process fits them to the run's model [1, D]. All processes call this."""
    job, stage = trainer.job, RunFolder(trainer.run_dir)
    owners = list_personal_owners(trainer)
    save_alone_tests(job, trainer.fleet, stage, trainer.lead)

    def fit_and_test(model_1D: Tensor) -> None:
        fits = make_personal_models(job, model_1D, owners, stage)
        save_personal_tests(job, model_1D, owners, fits, stage)

    return fit_and_test


def list_personal_owners(trainer: Trainer) -> list[Owner]:
    """Return the owners in this process who get a personal model."""
    job, team = trainer.job, trainer.notes.get("team")
    if not wants_personal_models(job, has_named_owners=team is not None or job.owners is not None):
        return []
    if not trainer.has_consensus:
        if trainer.config.personal and trainer.lead and RunFolder(trainer.run_dir).is_stage1:
            report_obstacle(job, "the workers have no averaged model")
        return []
    if team is None:
        return list_owners(job)
    name = team["owner"]
    return [Owner(name, trainer.notes["owners"].index(name), torch.cat([job.train_ids, job.val_ids]))]


def add_personal_models(trainer: Trainer) -> None:
    """Give a finished run the personal models that it has ended without."""
    stage = RunFolder(trainer.run_dir)
    if trainer.participants.run_on_lead(stage.personal_path.is_dir) or not trainer.resumed:
        return
    if not trainer.participants.run_on_lead(stage.own_tests_path.is_file):
        save_alone_tests(trainer.job, trainer.fleet, stage, trainer.lead)
    if owners := list_personal_owners(trainer):
        model_1D = trainer.model()  # all processes take part
        if trainer.lead:
            fits = make_personal_models(trainer.job, model_1D, owners, stage)
            save_personal_tests(trainer.job, model_1D, owners, fits, stage)
