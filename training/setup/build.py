"""Build a run from its configuration: load and split the data, make the network, the graph and what executes the steps.

Legend: N workers, n training samples (all that the data set has, by sample id), D floats a row.
"""

from __future__ import annotations

import dataclasses
import warnings
from collections.abc import Mapping, Sequence
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.communication.topology import Topology, build_topology
from decentralized.data.core.batches import Batches, Samples
from decentralized.data.dataset_loader import Dataset
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.task import Task
from decentralized.networks import blank, find_head, in_precision, load_model
from decentralized.networks.architectures.mirrored_weights import mirror_squeezenet
from decentralized.networks.architectures.smooth import enlarge_weights
from decentralized.networks.frozen_parts import list_fixed_statistics, list_shared_tensors, share_frozen_parts
from decentralized.networks.own_forms import has_one_logit, try_network
from decentralized.networks.randomness import hashed, is_random
from decentralized.networks.shared_norms import share_statistics, skip_whitening
from decentralized.networks.trial_pass import check_network, mark_head
from decentralized.storage.formats import FORMAT
from decentralized.storage.provenance import provenance
from decentralized.storage.upgrade import PLAIN_LISTS
from decentralized.training.core import skew
from decentralized.training.core.data_split import (
    DataSplit,
    list_weighted_labels,
    prune_shards,
    resolve_workers,
    split_data,
)
from decentralized.training.core.free_memory import check_room
from decentralized.training.core.frozen_features import freeze_network, make_last_layer
from decentralized.training.core.prepared_job import Execution, Job
from decentralized.training.core.run_identity import check_repeated_data, identify_run
from decentralized.training.core.soft_labels import read_soft_targets
from decentralized.training.core.start_model import adapt_data, find_start
from decentralized.training.core.start_row import read_start_row
from decentralized.training.protocols import find_derivative_obstacle, load_protocol
from decentralized.training.setup.adaptation import plan_adaptation
from decentralized.training.setup.blueprint import describe_blueprint, find_continued_blueprint, plan_network
from decentralized.training.setup.execution import (
    choose_new_execution,
    configure_torch,
    find_device,
    make_engine,
    make_optimizer,
    warn_of_emulated_amp,
)
from decentralized.training.setup.mixed_precision import avoid_missing_kernels, warn_of_slow_amp
from decentralized.training.setup.own_starts import separate_starts
from decentralized.training.setup.privacy import by_chance, make_private, privacy_of
from decentralized.training.setup.stage_plan import record_of, stages_of
from decentralized.training.setup.start_weights import keep_outputs, lengthen_texts, load_weights
from decentralized.utils.args import Config
from decentralized.utils.config.algorithm_flags import ShapeFlags
from decentralized.utils.config.augmentation import resolve_augmentation
from decentralized.utils.config.conditions import EXCHANGED
from decentralized.utils.config.defaults import find_default, is_hub_fine_tuning
from decentralized.utils.config.fields import select_group
from decentralized.utils.config.network_flags import SizeFlags
from decentralized.utils.config.network_kinds import SMOOTH_NETWORKS, is_fine_tuning, is_new_squeezenet
from decentralized.utils.config.skew_flags import is_used
from decentralized.utils.digest import digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.process.machine import cores
from decentralized.utils.process.progress import say_once
from decentralized.utils.random import derive_seed
from decentralized.utils.registry import NETWORKS, find_built_in
from decentralized.utils.user_code import is_own
from decentralized.workers.engines.row_layout import shell
from decentralized.workers.parallel import distributed
from decentralized.workers.step_probe import probe_step
from decentralized.workers.tuning import splits


def build(config: Config, execution: Execution | None = None, kept_ids: Tensor | None = None) -> Job:
    """Prepare a run from its configuration, and return it as a job that is ready to train.

    - ``execution``: the engine and device settings that an earlier start recorded (default: chosen for this machine).
    - ``kept_ids``: train only on these samples (default: those of ``--keep_samples``). The run makes as many steps as
      with all samples.

    Raises :class:`UsageError` if the configuration does not fit the data or the machine, or if processes that train
    together disagree.
    """
    config = resolve_workers(config)
    return build_on_split(config, split_data(config), execution, kept_ids)


def build_on_split(
    config: Config,
    split: DataSplit,
    execution: Execution | None = None,
    kept_ids: Tensor | None = None,
    may_pad_rows: bool = True,
) -> Job:
    """Build a run as :func:`build` does, of data that are read and split already. Without ``may_pad_rows`` the rows are
    the same on every device, so that they can be sent as they lie in memory."""
    device = find_device(execution.device if execution else config.device)
    warn_of_emulated_amp(config, device)
    scaling = None
    if (start := find_start(config)) is not None:
        adapted, *scaling = adapt_data(config, split.dataset, start)
        split = dataclasses.replace(split, dataset=adapted)
    dataset, task = split.dataset, split.dataset.task
    check_repeated_data(config, dataset.fingerprint)
    shards = prune_shards(config, split, kept_ids)
    if config.finetune and not task.one_class:
        raise UsageError(
            "--finetune measures each worker on its own class mix, which needs one class per sample: remove the flag."
        )
    if config.trainable == "head" and task.per_position:
        flag = "--protocol ridge" if find_built_in(config.protocol) == "ridge" else "--trainable head"
        raise UsageError(
            f"{flag} needs one label for each text, but {config.model} is a language model: remove the flag, or choose "
            "an encoder."
        )
    identity = identify_run(config, dataset.fingerprint, shards)
    distributed.check_same_on_all_ranks(identity, "data or settings")
    configure_torch(config)
    samples, test_samples = make_samples(config, split, scaling)
    batches = skew.make_batches(config, shards, derive_seed(config.seed, "batches"), by_chance(config))

    form = dataset.reading.get("form")
    models = make_networks(config, task, samples.shape, dataset.vocabulary, form)
    for model in models:
        in_precision(model, samples.dtype)
    if device.type == "cpu":
        avoid_missing_kernels(config, models[0])
        warn_of_slow_amp(config, models[0])
    pixels: Any = getattr(models[0], "pixels", None)  # by which the data were normalized that its weights come from
    if config.pretrained and config.scale and pixels is not None and start is None:
        mean_C, std_C = map(torch.tensor, pixels)
        samples, test_samples = (
            dataclasses.replace(part, mean_C=mean_C, std_C=std_C) for part in (samples, test_samples)
        )
    inputs_4 = samples.plain(torch.tensor([0, 1, -2, -1]))[0]
    if inputs_4.is_floating_point():
        inputs_4 = inputs_4.to(next(models[0].parameters()).dtype)
    check_one_logit(config, models[0], task)
    if config.trainable == "head":  # the rest of a network may be frozen by its own code
        find_head(models[0])[1].requires_grad_(True)
    check_network(config.model, models[0], inputs_4[:2], task.output_shape(samples.shape), task.one_class)
    if config.trainable != "all":
        find_head(models[0])  # which refuses another kind of head
    if form is not None:
        check_missing_values(config.model, models[0], (samples, test_samples))
    if config.loss:
        from decentralized.extras.chosen_loss import apply_loss

        samples, test_samples = apply_loss(config, models[0], samples, test_samples)
    keep_outputs(config, models, task)
    if is_hub_fine_tuning(vars(config)) and not config.weights and inputs_4.dim() == 4:
        from decentralized.extras.hub.new_head import start_new_head

        for model in models:
            start_new_head(model, config.optimizer, inputs_4)
    plan = find_continued_blueprint(config) or plan_network(config, sizes_of(config, dataset.vocabulary))
    plan.setdefault("adaptation", plan_adaptation(config, task, samples.shape))
    blueprint = describe_blueprint(config, models[0], plan | {"form": form}, start_of(config.seed), samples.shape)
    frozen, shared_digest, published = None, None, getattr(models[0], "published", None)
    if config.trainable == "head":
        threads, used_ids = config.threads or cores(), torch.cat([*split.shards, split.val_ids]).unique()
        all_tests = restore_left_out_tests(test_samples, split)
        frozen, samples, test_features = freeze_network(
            models[0], samples, all_tests, used_ids, threads, config.quiet, device, split.measure_features,
            is_mixed=config.has_bfloat16_features,
        )  # fmt: skip
        if split.corrections is not None and all_tests is not test_samples:
            kept_mF = test_features.inputs_n[torch.from_numpy(split.corrections.kept_tests)]
            test_features = dataclasses.replace(test_features, inputs_n=kept_mF, targets_n=test_samples.targets_n)
        test_samples = test_features
        models = [make_last_layer(model, frozen) for model in models]
        inputs_4 = samples.plain(used_ids[:4])[0].to(next(models[0].parameters()).dtype)
    if len(models) > 1 and not config.start_weights:
        models = separate_starts(config, models, [start_of(config.seed, k) for k in range(len(models))])
    if config.stages == 1 and len(models) == 1:
        share_frozen_parts(models[0])
        if shared := frozen.body.state_dict() if frozen else list_shared_tensors(models[0]):
            shared_digest = digest_tensors(shared)
    if "fixed_statistics" in blueprint and not frozen:
        shared_digest = digest_tensors(list_shared_tensors(models[0]) | list_fixed_statistics(models[0]))
    if shared_digest or published:
        identity = identify_run(config, dataset.fingerprint, shards, shared_digest, published and published["digest"])
        distributed.check_same_on_all_ranks(identity, "frozen parts or published weights of the network")
    seed_dropout(config, models[0], inputs_4)
    warn_of_large_rate(config)
    make_private(config, models[0])
    check_batch_norm(config, models[0], samples.shape, batches)
    if is_used(config, "batch_norm"):
        share_statistics(models[0], (execution or Execution).backward_share)

    execution = execution or choose_new_execution(config, models[0], samples, batches)
    if execution.skips_whitening:
        skip_whitening(models[0])
    engine = make_engine(config, models[0], execution, may_pad_rows)
    samples, test_samples = (
        dataclasses.replace(part, channels_last=execution.channels_last).to(device) for part in (samples, test_samples)
    )
    if config.soft_labels:
        config.check_distillation("--soft_labels")
        samples.soft_targets_n = read_soft_targets(config.soft_labels, samples, torch.cat(shards)).to(device)
    initial_ND = engine.rows(models, samples.dtype)
    if config.start_weights:
        if config.init == "per_worker":
            warnings.warn("--init per_worker has no effect: --start_weights gives all workers one start", stacklevel=2)
        initial_ND = read_start_row(config.start_weights, engine.layout, samples.dtype)
    if engine.sharing is not None and (config.weights or config.pretrained or config.start_weights):
        engine.sharing.trust_statistics(initial_ND, engine.layout.P)
    job = Job(
        config=config,
        execution=execution,
        identity=identity,
        dataset=dataset,
        samples=samples,
        test_samples=test_samples,
        train_ids=torch.cat(shards).sort().values,
        val_ids=split.val_ids,
        shards=shards,
        owners=split.owners,
        whole_N=torch.tensor([len(s) for s in split.shards]),
        batches=batches,
        topology=make_topology(config, dataset, split.owners),
        model=models[0],
        engine=engine,
        optimizer=make_optimizer(config),
        privacy=privacy_of(config),
        initial_ND=initial_ND.to(device),
        stages=stages_of(config, models[0], engine.layout, samples.shape, execution, batches.ragged),
        corruption=split.corruption,
        frozen=frozen,
        blueprint=blueprint,
        published=published,
        corrections=split.corrections,
        class_counts_C=count_classes(config, split),
    )
    return schedule_restarts(job)


def schedule_restarts(job: Job) -> Job:
    """Return the job with the rounds at which ``--restarts`` come."""
    count_rounds = load_protocol(job.config).rounds
    ends = job.config.restarts
    shorter = (dataclasses.replace(job.config, epochs=epochs, restarts=ends[:k]) for k, epochs in enumerate(ends))
    restarts = [count_rounds(dataclasses.replace(job, config=one, _kept={})) for one in shorter]
    return dataclasses.replace(job, restarts=restarts, _kept={})


def change_length(job: Job, epochs: float, restarts: tuple[float, ...]) -> Job:
    """Return the same job with another number of epochs and other ``--restarts``."""
    config = dataclasses.replace(job.config, epochs=epochs, restarts=restarts)
    weights = (job.identity.get(name) for name in ("frozen", "published"))
    identity = identify_run(config, job.dataset.fingerprint, job.shards, *weights)
    return schedule_restarts(dataclasses.replace(job, config=config, identity=identity, _kept={}))


# ---- parts ------------------------------------------------------------------------------------------------


def make_samples(config: Config, split: DataSplit, scaling: Sequence[Tensor] | None = None) -> tuple[Samples, Samples]:
    """Return the training (and validation) samples, and the test samples, which are never augmented. ``scaling``: the
    means and the deviations of their inputs (default: those of the data)."""
    dataset, task = split.dataset, split.dataset.task
    if config.class_weights:
        task = weigh_classes(config, split)
    kind, what = dataset.kind.batches, dataset.kind.name
    has_colour_images = dataset.pictures and dataset.channels == 3
    augmentation = resolve_augmentation(vars(config), has_colour_images, split.has_direction)
    if augmentation not in kind.augmentations:
        raise UsageError(f"--augment {augmentation} does not fit {what}. Choose from: {', '.join(kind.augmentations)}.")
    mean_C, std_C = scaling or (dataset.mean_C, dataset.std_C)
    common = {"mean_C": mean_C, "std_C": std_C, "dtype": getattr(torch, config.dtype), "task": task}
    common |= dataset.kind.choose_batch_options(dataset.reading)
    return (
        kind(dataset.inputs_n, task.encoded(dataset.targets_n), augmentation=augmentation, **common),
        kind(dataset.test_inputs_m, task.encoded(dataset.test_targets_m), **common),
    )


def weigh_classes(config: Config, split: DataSplit) -> Task:
    """Return the task with ``--class_weights``. A stage 2 keeps those of stage 1, so that their losses compare."""
    task = split.dataset.task
    if not config.stage1_class_weights or PLAIN_LISTS in config.recorded_reading:
        return task.balanced(list_weighted_labels(config, split))
    if not isinstance(task, Classification) or len(config.stage1_class_weights) != task.num_outputs:
        raise UsageError("--stage1_class_weights are those of other classes: set the flags without --config.")
    return task.with_weights(torch.tensor(config.stage1_class_weights, dtype=torch.float64))


def count_classes(config: Config, split: DataSplit) -> Tensor | None:
    """Return the class counts [C] of all workers together, if their logits are adjusted."""
    task = split.dataset.task
    is_adjusted = task.one_class and is_used(config, "logit_adjustment")
    return split.list_labels().bincount(minlength=task.num_outputs) if is_adjusted else None


def restore_left_out_tests(test_samples: Samples, split: DataSplit) -> Samples:
    """Return the test inputs as they were before ``--corrections``, with placeholders for targets. The cache knows
    features by all inputs, so a corrected run finds those of the run that was reviewed."""
    inputs_m = split.all_test_inputs
    if inputs_m is None or inputs_m.shape[1:] != test_samples.inputs_n.shape[1:]:  # adapted to --weights
        return test_samples
    placeholders_m = test_samples.targets_n[torch.zeros(len(inputs_m), dtype=torch.int64)]
    return dataclasses.replace(test_samples, inputs_n=inputs_m, targets_n=placeholders_m)


def make_topology(config: Config, dataset: Dataset, owners: list[int] | None) -> Topology:
    """Return the communication graph."""
    positions = None if owners is None or dataset.owners is None else dataset.owners.positions_GX
    topology = build_topology(
        config.mode,
        config.num_workers,
        derive_seed(config.data_seed, "topology") % 2**32,
        is_pushed=find_built_in(config.protocol) == "pushsum",
        path=config.topology_file,
        **select_group(config, ShapeFlags),
        positions_NX=None if positions is None else positions[owners].numpy(),
    )
    if EXCHANGED.counts(config) and not config.quiet and topology.is_connected and not topology.is_doubly_stochastic:
        shares_N = topology.compute_shares()
        say_once(
            f"this graph's weights give worker {shares_N.argmax()} a share of {100 * shares_N.max():.3g} % in the "
            f"model, instead of {100 / len(shares_N):.3g} %: in a graph without weights, all count alike"
        )
    return topology


def make_networks(
    config: Config, task: Task, shape: tuple[int, ...], vocabulary: int = 0, form: Mapping[str, Any] | None = None
) -> list[nn.Module]:
    """Return the network that all workers start from, or one for each. ``vocabulary``: how many tokens texts have.
    ``form``: of inputs that it gets as a program gave them."""
    models = [make_network(config, task, shape, config.seed, 0, vocabulary, form)]
    if config.init == "per_worker":
        size = 4 * sum(p.nbytes for p in models[0].parameters())  # its first row, its row, their twin, the optimizer's
        check_room(config, size, size, torch.device("cpu"))
        others = range(1, config.num_workers)
        models += [make_network(config, task, shape, config.seed, k, vocabulary, form) for k in others]
    if config.trainable == "lora" and (is_own(config.model) or callable(NETWORKS.get(config.model))):
        for model in models:  # LoRA leaves out the last layer, which a user may have listed anywhere
            mark_head(model, blank(model, shape))
    fresh: list[list[str]] = [[]]
    if config.weights:
        fresh = [load_weights(config, model, start_of(config.seed, k)) for k, model in enumerate(models)]
    if config.trainable == "lora":
        from decentralized.extras.hub.lora import add_lora

        for k, model in enumerate(models):
            add_lora(model, config.lora_rank, start_of(config.seed, k))
    if fresh[0]:
        more = f" and {len(fresh[0]) - 3} more" if len(fresh[0]) > 3 else ""
        warnings.warn(
            "--weights: these layers are missing or have another shape in the file, and are initialized at random: "
            f"{', '.join(fresh[0][:3])}{more}",
            stacklevel=2,
        )
    return models


def make_network(
    config: Config, task: Task, shape: tuple[int, ...], seed: int, k: int = 0, vocabulary: int = 0,
    form: Mapping[str, Any] | None = None,
) -> nn.Module:  # fmt: skip
    """Return the network that worker k of a run of this seed starts from."""
    start = start_of(seed, k)
    plan = plan_network(config, sizes_of(config, vocabulary))
    model = load_model(
        config.model, task.num_outputs, shape, config.pretrained, seed=start, sizes=plan["sizes"],
        smooth=plan["smooth_layers"], form=form, options=plan["options"],
        adaptation=plan_adaptation(config, task, shape),
        is_from_scratch=not config.weights and config.trainable == "all",
    )  # fmt: skip
    if find_start(config) is not None:
        return lengthen_texts(find_continued_blueprint(config), model, task.num_outputs, shape)
    if config.mirrored_weights and is_new_squeezenet(config):
        mirror_squeezenet(model, start)
    if config.smooth_layers and not config.pretrained:
        enlarge_weights(model, blank(model, shape))
    return model


def warn_of_large_rate(config: Config) -> None:
    """Warn where a fine-tuning or a network for reliable scores gets a far larger learning rate than its own."""
    is_tuning = is_fine_tuning(vars(config))
    if not is_tuning and (config.model not in SMOOTH_NETWORKS or config.trainable != "all"):
        return
    margin = 1.5 if is_tuning else 4.0  # at twice its rate, a ResNet18 fell back to chance
    own_rate = find_default(Config, vars(config), "lr")
    if not is_tuning:  # whose default does not follow the momentum
        margin *= (1 - config.momentum) / (1 - Config.momentum)
    if config.lr > margin * own_rate:
        warnings.warn(
            f"--lr {config.lr:g} is large for {config.model}, which may learn badly and give unreliable scores: it is "
            f"tuned for --lr {own_rate:g}",
            stacklevel=2,
        )


def start_of(seed: int, k: int = 0) -> int:
    """Return the seed of the initialization of worker k in a run of this seed."""
    return derive_seed(seed, "init", k) % 2**32


def sizes_of(config: Config, vocabulary: int) -> dict[str, Any]:
    """Return the sizes that a network is asked for beside the shape of its samples."""
    sizes = {"vocabulary": vocabulary, "head_scale": config.head_scale, **select_group(config, SizeFlags)}
    if config.model.startswith("timm:") and config.pretrained:
        # It then sees images at the size of its weights, unless a flag says another.
        sizes["is_frozen"] = config.trainable != "all" and config.image_size is None
    return {name: size for name, size in sizes.items() if size}


def seed_dropout(config: Config, model: nn.Module, inputs_4: Tensor) -> None:
    """Let dropout, and other random layers, draw by the seed of the run. Raises :class:`UsageError` where it draws
    in a way that no seed decides."""
    if not is_random(model, inputs_4):  # asked first: it loads nothing, and most networks draw nothing
        return
    hashed(model, inputs_4)
    if is_random(model, inputs_4):
        raise UsageError(
            f"{config.model} is not reproducible: a layer draws its own random numbers or counts its calls. Use "
            "PyTorch's dropout, attention and stochastic depth, which follow --seed, and remove other random layers."
        )


def check_one_logit(config: Config, model: nn.Module, task: Task) -> None:
    """Raise :class:`UsageError` where a network has one output for two, and these are no classes or need their own."""
    if has_one_logit(model) and not (task.one_class and task.num_outputs == 2):
        raise UsageError(f"{config.model} returns 1 per sample, but the data need {task.num_outputs} outputs.")
    if has_one_logit(model) and config.trainable == "head":
        raise UsageError("--trainable head needs an output for each class: end the network with nn.Linear(..., 2).")


def check_missing_values(name: str, model: nn.Module, parts: Sequence[Samples]) -> None:
    """Raise :class:`UsageError` where inputs that are passed unchanged have NaN, and the network does not fill it."""
    for samples in parts:
        ids_k = samples.inputs_n.isnan().flatten(1).any(1).nonzero()[:2, 0]
        outputs = try_network(model, samples.plain(ids_k)[0]) if len(ids_k) else torch.zeros(0)
        if outputs is None or outputs.isnan().any():
            raise UsageError(
                f"some inputs are NaN, which {name} gets unchanged (--no-scale) and does not handle: fill them, as by "
                "np.nan_to_num(X)."
            )


def check_batch_norm(config: Config, model: nn.Module, shape: tuple[int, ...], batches: Batches) -> None:
    """Raises :class:`UsageError` where a batch of one sample leaves BatchNorm nothing to normalize over."""
    if batches.sizes_N.min() > 1 or can_train_on_one(model, shape):
        return
    if config.batch_size == 1:
        advice = "use a larger --batch_size"
    elif config.keep_samples or config.drop_samples:
        advice = "keep two samples of each worker"
    else:
        advice = "use a larger --min_shard or fewer workers"
    raise UsageError(
        f"{config.model} has BatchNorm, but a batch of worker {int(batches.sizes_N.argmin())} has only one sample: "
        f"{advice}, or choose a network without BatchNorm."
    )


def can_train_on_one(model: nn.Module, shape: tuple[int, ...]) -> bool:
    """Return whether a network can train on a batch of one sample. BatchNorm then needs several pixels or steps."""
    if splits(model):
        return True
    trained = shell(model, train=True)
    try:
        trained(blank(model, shape, "meta"))
    except ValueError:
        return False
    return True


def describe(job: Job) -> dict[str, Any]:
    """Return what config.json holds: everything that is needed to repeat the run, and what it is bound to."""
    identity = {k: v for k, v in job.identity.items() if k != "files"}
    task = job.dataset.task
    record = {"format": FORMAT, "config": job.config.to_json(), "execution": job.execution.to_json(), **provenance()}
    record["no_derivative"] = find_derivative_obstacle(job.config)
    record["step_probe"] = probe_step(job.optimizer)
    record["task"] = {**task.record(), "metrics": [vars(metric) for metric in task.metrics]}
    record["work"] = {"samples": len(job.train_ids), "sample_products": job.sample_products}
    if job.published:
        record["published"] = job.published
    if job.corrections is not None:
        record["left_out_tests"] = job.corrections.left_out_tests.tolist()
        record["test_corrections"] = job.corrections.digest_tests()
    if job.stages:
        record["stages"] = record_of(job.stages)
    if job.owners is not None and job.dataset.owners is not None:
        record["owners"] = [job.dataset.owners.names[g] for g in job.owners]
    return {**record, "files": job.identity["files"], "identity": identity}
