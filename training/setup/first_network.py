"""Make the network that the workers start from, try it on the samples, and set aside what is not trained.

Legend: m test samples, C channels, F features.
"""

from __future__ import annotations

import dataclasses
import warnings
from collections.abc import Mapping, Sequence
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.data.core.batches import Batches, Samples
from decentralized.data.tasks.task import Task
from decentralized.networks import blank, find_head, in_precision, load_model
from decentralized.networks.architectures.mirrored_weights import mirror_squeezenet
from decentralized.networks.architectures.smooth import enlarge_weights
from decentralized.networks.frozen_parts import list_fixed_statistics, list_shared_tensors, share_frozen_parts
from decentralized.networks.own_forms import has_one_logit, try_network
from decentralized.networks.randomness import hashed, is_random
from decentralized.networks.trial_pass import check_network, mark_head
from decentralized.training.core.data_split import DataSplit
from decentralized.training.core.free_memory import check_room
from decentralized.training.core.frozen_features import FrozenNetwork, freeze_network, make_last_layer
from decentralized.training.core.start_model import find_start
from decentralized.training.setup.adaptation import plan_adaptation
from decentralized.training.setup.blueprint import describe_blueprint, find_continued_blueprint, plan_network
from decentralized.training.setup.mixed_precision import avoid_missing_kernels, warn_of_slow_amp
from decentralized.training.setup.own_starts import separate_starts
from decentralized.training.setup.privacy import make_private
from decentralized.training.setup.start_weights import keep_outputs, lengthen_texts, load_weights
from decentralized.utils.args import Config
from decentralized.utils.config.defaults import find_default, is_hub_fine_tuning
from decentralized.utils.config.fields import select_group
from decentralized.utils.config.network_flags import SizeFlags
from decentralized.utils.config.network_kinds import SMOOTH_NETWORKS, is_fine_tuning, is_new_squeezenet
from decentralized.utils.digest import digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.process.machine import cores
from decentralized.utils.random import derive_seed
from decentralized.utils.registry import NETWORKS
from decentralized.utils.user_code import is_own
from decentralized.workers.engines.row_layout import shell
from decentralized.workers.tuning import splits


@dataclasses.dataclass(frozen=True)
class Network:
    """Hold what the workers start from, and the samples as it takes them."""

    models: list[nn.Module]  # one for all workers, or one for each
    samples: Samples
    test_samples: Samples
    frozen: FrozenNetwork | None
    blueprint: dict[str, Any]
    published: dict[str, Any] | None
    digests: tuple[str | None, str | None]  # of the parts that no row holds, and of the published weights


def prepare_network(
    config: Config, split: DataSplit, samples: Samples, test_samples: Samples, device: torch.device
) -> Network:
    """Return the network of a run, ready for its first step. Raise :class:`UsageError` if it does not fit the data."""
    dataset = split.dataset
    task = dataset.task
    shape = samples.shape
    data_sizes = dataset.kind.list_sizes(dataset)
    form = dataset.reading.get("form")

    # 1. Make it.
    models = make_networks(config, task, shape, data_sizes, form)
    for model in models:
        in_precision(model, samples.dtype)
    if device.type == "cpu":
        avoid_missing_kernels(config, models[0])
        warn_of_slow_amp(config, models[0])
    samples, test_samples = (scale_as_published(config, models[0], part) for part in (samples, test_samples))

    # 2. Try it on a few samples.
    inputs_4 = take_inputs(samples, torch.tensor([0, 1, -2, -1]), models[0])
    check_one_logit(config, models[0], task)
    if config.trainable == "head":  # the rest of a network may be frozen by its own code
        find_head(models[0])[1].requires_grad_(True)
    check_network(config.model, models[0], inputs_4[:2], task.output_shape(shape), task.one_class)
    if config.trainable != "all":
        find_head(models[0])  # which refuses another kind of head
    if form is not None:
        check_missing_values(config.model, models[0], (samples, test_samples))

    # 3. Give it its loss and its head, and record how it is built again.
    if config.loss:
        from decentralized.extras.chosen_loss import apply_loss

        samples, test_samples = apply_loss(config, models[0], samples, test_samples)
    keep_outputs(config, models, task)
    if is_hub_fine_tuning(vars(config)) and not config.weights and inputs_4.dim() == 4:
        from decentralized.extras.hub.new_head import start_new_head

        for model in models:
            start_new_head(model, config.optimizer, inputs_4)
    plan = find_continued_blueprint(config) or plan_network(config, list_network_sizes(config, data_sizes))
    plan.setdefault("adaptation", plan_adaptation(config, task, shape))
    blueprint = describe_blueprint(config, models[0], plan | {"form": form}, derive_start_seed(config.seed), shape)
    published = getattr(models[0], "published", None)

    # 4. Set aside what is not trained.
    frozen = None
    if config.trainable == "head":
        used_ids = torch.cat([*split.shards, split.val_ids]).unique()
        frozen, samples, test_samples = freeze_body(config, split, models[0], samples, test_samples, used_ids, device)
        models = [make_last_layer(model, frozen) for model in models]
        inputs_4 = take_inputs(samples, used_ids[:4], models[0])
    if len(models) > 1 and not config.start_weights:
        models = separate_starts(config, models, [derive_start_seed(config.seed, k) for k in range(len(models))])
    shared_digest = None
    if config.stages == 1 and len(models) == 1:
        share_frozen_parts(models[0])
        if shared := frozen.body.state_dict() if frozen else list_shared_tensors(models[0]):
            shared_digest = digest_tensors(shared)
    if "fixed_statistics" in blueprint and not frozen:
        shared_digest = digest_tensors(list_shared_tensors(models[0]) | list_fixed_statistics(models[0]))

    # 5. Prepare it for its steps.
    seed_dropout(config, models[0], inputs_4)
    warn_of_large_rate(config)
    make_private(config, models[0])
    digests = shared_digest, published and published["digest"]
    return Network(models, samples, test_samples, frozen, blueprint, published, digests)


def make_networks(
    config: Config, task: Task, shape: tuple[int, ...], data_sizes: Mapping[str, int], form: Mapping[str, Any] | None
) -> list[nn.Module]:
    """Return the network that all workers start from, or one for each. ``form``: of inputs that it gets as a program
    gave them."""
    models = [make_network(config, task, shape, config.seed, 0, data_sizes, form)]
    if config.init == "per_worker":
        size = 4 * sum(p.nbytes for p in models[0].parameters())  # its first row, its row, their twin, the optimizer's
        check_room(config, size, size, torch.device("cpu"))
        others = range(1, config.num_workers)
        models += [make_network(config, task, shape, config.seed, k, data_sizes, form) for k in others]
    if config.trainable == "lora" and (is_own(config.model) or callable(NETWORKS.get(config.model))):
        for model in models:  # LoRA leaves out the last layer, which a user may have listed anywhere
            mark_head(model, blank(model, shape))
    fresh: list[list[str]] = [[]]
    if config.weights:
        fresh = [load_weights(config, model, derive_start_seed(config.seed, k)) for k, model in enumerate(models)]
    if config.trainable == "lora":
        from decentralized.extras.hub.lora import add_lora

        for k, model in enumerate(models):
            add_lora(model, config.lora_rank, derive_start_seed(config.seed, k))
    if fresh[0]:
        more = f" and {len(fresh[0]) - 3} more" if len(fresh[0]) > 3 else ""
        warnings.warn(
            "--weights: these layers are missing or have another shape in the file, and are initialized at random: "
            f"{', '.join(fresh[0][:3])}{more}",
            stacklevel=2,
        )
    return models


def make_network(
    config: Config, task: Task, shape: tuple[int, ...], seed: int, k: int = 0,
    data_sizes: Mapping[str, int] | None = None, form: Mapping[str, Any] | None = None,
) -> nn.Module:  # fmt: skip
    """Return the network that worker k of a run of this seed starts from."""
    start = derive_start_seed(seed, k)
    plan = plan_network(config, list_network_sizes(config, data_sizes or {}))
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


def scale_as_published(config: Config, model: nn.Module, samples: Samples) -> Samples:
    """Return the samples, normalized as the images were that ``--pretrained`` weights come from."""
    pixels = getattr(model, "pixels", None)
    if not (config.pretrained and config.scale) or pixels is None or find_start(config) is not None:
        return samples
    mean_C, std_C = map(torch.tensor, pixels)
    return dataclasses.replace(samples, mean_C=mean_C, std_C=std_C)


def take_inputs(samples: Samples, ids: Tensor, model: nn.Module) -> Tensor:
    """Return the inputs of some samples, floats in the precision of the network."""
    inputs = samples.plain(ids)[0]
    return inputs.to(next(model.parameters()).dtype) if inputs.is_floating_point() else inputs


def freeze_body(
    config: Config, split: DataSplit, model: nn.Module, samples: Samples, test_samples: Samples, used_ids: Tensor,
    device: torch.device,
) -> tuple[FrozenNetwork, Samples, Samples]:  # fmt: skip
    """Return the network without its last layer, and its features of the training and of the test samples."""
    all_tests = restore_left_out_tests(test_samples, split)
    frozen, features, test_features = freeze_network(
        model, samples, all_tests, used_ids, config.threads or cores(), config.quiet, device, split.measure_features,
        is_mixed=config.has_bfloat16_features,
    )  # fmt: skip
    if split.corrections is not None and all_tests is not test_samples:
        kept_mF = test_features.inputs_n[torch.from_numpy(split.corrections.kept_tests)]
        test_features = dataclasses.replace(test_features, inputs_n=kept_mF, targets_n=test_samples.targets_n)
    return frozen, features, test_features


def restore_left_out_tests(test_samples: Samples, split: DataSplit) -> Samples:
    """Return the test inputs as they were before ``--corrections``, with placeholders for targets. The cache knows
    features by all inputs, so a corrected run finds those of the run that was reviewed."""
    inputs_m = split.all_test_inputs
    if inputs_m is None or inputs_m.shape[1:] != test_samples.inputs_n.shape[1:]:  # adapted to --weights
        return test_samples
    placeholders_m = test_samples.targets_n[torch.zeros(len(inputs_m), dtype=torch.int64)]
    return dataclasses.replace(test_samples, inputs_n=inputs_m, targets_n=placeholders_m)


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


def derive_start_seed(seed: int, k: int = 0) -> int:
    """Return the seed of the initialization of worker k in a run of this seed."""
    return derive_seed(seed, "init", k) % 2**32


def list_network_sizes(config: Config, data_sizes: Mapping[str, int]) -> dict[str, Any]:
    """Return the sizes that a network is asked for beside the shape of its samples: by the data, and by flags."""
    sizes = {**data_sizes, "head_scale": config.head_scale, **select_group(config, SizeFlags)}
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
