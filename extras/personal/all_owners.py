"""Make the personal models at the end of a run. Whatever goes wrong here, the run keeps its result.

Legend: D floats of a row.
"""

from __future__ import annotations

import shutil
import warnings
from collections.abc import Sequence

from torch import Tensor

from decentralized.extras.personal.owner_fit import NoPersonalModel, PersonalFit, fit_personal_model
from decentralized.extras.personal.owners import Owner
from decentralized.extras.personal.personal_files import locate_personal_file, write_personal_file
from decentralized.storage.folder_reader import RunFolder
from decentralized.training.core.prepared_job import Job
from decentralized.utils.errors import in_short, show_text
from decentralized.utils.process.progress import bar, say, say_once
from decentralized.utils.wording import count_noun

MADE_UNASKED = True  # for named owners


def wants_personal_models(job: Job, has_named_owners: bool) -> bool:
    """Return whether ``--personal``, or its default, asks for personal models."""
    if job.config.personal is not None:
        return job.config.personal
    return has_named_owners and MADE_UNASKED


def make_personal_models(
    job: Job, model_1D: Tensor, owners: Sequence[Owner], stage: RunFolder
) -> dict[str, PersonalFit]:
    """Fit and write the personal model of each owner, and return those that were made by the owners' names.

    The files of an earlier end of the run are deleted: they belong to another common model.
    """
    shutil.rmtree(stage.personal_path, ignore_errors=True)
    fits: dict[str, PersonalFit] = {}
    with bar(len(owners), "personal models", "owner", job.config.quiet or not owners) as ticks:
        for owner in owners:
            try:
                fit = fit_personal_model(job, model_1D, owner.ids)
                path = locate_personal_file(stage, owner.worker, owner.name)
                write_personal_file(path, owner.name, fit.model, job, model_1D)
                fits[owner.name] = fit
            except NoPersonalModel as obstacle:  # which holds for all owners
                report_obstacle(job, str(obstacle))
                break
            except Exception as error:  # a user's network, a full disk and the libraries can raise anything
                warnings.warn(f"{show_text(owner.name)} has no personal model: {in_short(error)}", stacklevel=2)
            ticks.update()
    if fits and not job.config.quiet and not stage.is_stage2:
        models = count_noun(len(fits), "personal model")
        usage = "the commands predict and export use one with --owner NAME"
        say(f"{models} in {stage.personal_path}, adapted to an owner's own samples: {usage}")
    if fits and job.config.dp_noise:
        warnings.warn("the personal models are fitted without noise, so epsilon does not cover them", stacklevel=2)
    return fits


def report_obstacle(job: Job, reason: str) -> None:
    """Say why the run has no personal models, and warn where ``--personal`` asked for them."""
    if job.config.personal:
        warnings.warn(f"--personal has no effect: {reason}", stacklevel=2)
    elif not job.config.quiet:
        say_once(f"no personal models: {reason}")
