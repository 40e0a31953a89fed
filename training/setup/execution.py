"""Choose how a run is executed: the device, the engine, threads, and parts of batches."""

from __future__ import annotations

import os
import shutil
import warnings
from dataclasses import replace
from functools import partial

import torch
from torch import nn

from decentralized.data.core.batches import Batches, Samples
from decentralized.networks import winograd
from decentralized.networks.kernels import list_narrow_strided_layers
from decentralized.training.core.prepared_job import Execution, Job
from decentralized.training.protocols import load_protocol
from decentralized.training.setup.plain_pass import check_plain_training, choose_safe_speed_ups
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.process.command import undo_at_end
from decentralized.utils.process.devices import keep_products_exact, make_cudnn_deterministic, set_tf32
from decentralized.utils.process.machine import cores
from decentralized.utils.registry import NETWORKS, OPTIMIZERS, is_of_user, load
from decentralized.workers.derivatives import count_small_piece
from decentralized.workers.engines.engine import IN_PARTS, Engine, cuts_batches
from decentralized.workers.optimizers import Optimizer
from decentralized.workers.parallel import distributed
from decentralized.workers.tuning import adapt_engine, batch_parts, choose_execution, splits

BATCHES_A_PASS = 4  # a large shard's batch takes at most the memory of so many batches of --batch_size
OLD_GPU_ADVICE = "An old card or driver needs a PyTorch that is built for an older CUDA"
CPU_BUILD_ADVICE = "install a CUDA build (https://pytorch.org/get-started/locally/), or use --device cpu"


def configure_torch(config: Config) -> None:
    """Set what PyTorch keeps for the whole process. A command restores it at its end."""
    if config.deterministic:
        os.environ.setdefault("CUBLAS_WORKSPACE_CONFIG", ":4096:8")
        before = torch.are_deterministic_algorithms_enabled(), torch.is_deterministic_algorithms_warn_only_enabled()
        undo_at_end(lambda: torch.use_deterministic_algorithms(before[0], warn_only=before[1]))
        torch.use_deterministic_algorithms(True)
    undo_at_end(partial(torch.set_num_threads, torch.get_num_threads()))
    torch.set_num_threads(1)  # workers run in parallel, operators do not: two OpenMP threads spin
    set_tf32(config.tf32)
    keep_products_exact()
    make_cudnn_deterministic()
    undo_at_end(partial(torch.backends.mha.set_fastpath_enabled, torch.backends.mha.get_fastpath_enabled()))
    torch.backends.mha.set_fastpath_enabled(False)  # attention's kernel for evaluation has no derivative
    (had_nnpack,) = torch.backends.nnpack.set_flags(False)  # networks/kernels.py has the reason
    undo_at_end(partial(torch.backends.nnpack.set_flags, had_nnpack))


def find_device(name: str) -> torch.device:
    """'auto', 'cpu', 'cuda' or 'cuda:K' as a device that works; under torchrun 'cuda' is the process's own."""
    if name == "auto":
        name = choose_device_type()
    if name == "cuda" and "LOCAL_RANK" in os.environ:
        name = f"cuda:{os.environ['LOCAL_RANK']}"
    try:
        device = torch.device(name)
    except RuntimeError:
        device = None
    if device is not None and device.type == "mps":
        raise UsageError("Apple's GPUs (mps) are not supported, because scoring needs float64: use --device cpu.")
    if device is None or device.type not in ("cpu", "cuda"):
        raise UsageError(f"unknown device '{name}': use auto, cpu, cuda or cuda:K.")
    if device.type == "cuda" and (device.index or 0) >= torch.cuda.device_count():
        if needs_cuda_build():
            raise UsageError(f"cannot use the GPU '{name}', because this PyTorch is a CPU build: {CPU_BUILD_ADVICE}.")
        raise UsageError(
            f"device '{name}' does not exist: {torch.cuda.device_count()} CUDA devices were found. Use --device cpu or "
            "auto."
        )
    if device.type == "cuda" and (fault := find_gpu_fault(device)):
        raise UsageError(f"PyTorch cannot use the GPU '{name}' ({fault}): use --device cpu. {OLD_GPU_ADVICE}.")
    return device


def choose_device_type() -> str:
    """Return 'cuda' if there is a GPU that PyTorch can use, and else 'cpu'. Warn of a GPU that it cannot use."""
    count = torch.cuda.device_count()  # unlike is_available, this also finds a card whose driver is too old
    if count == 0:
        if needs_cuda_build():
            reason = "this PyTorch is a CPU build, which cannot use an NVIDIA GPU"
            warnings.warn(f"using the CPU, because {reason}: {CPU_BUILD_ADVICE}", stacklevel=2)
        return "cpu"
    device = torch.device("cuda")
    if "LOCAL_RANK" in os.environ:  # a CPU may have more processes than the machine has GPUs
        device = torch.device("cuda", min(int(os.environ["LOCAL_RANK"]), count - 1))
    if fault := find_gpu_fault(device):
        warnings.warn(f"using the CPU, because PyTorch cannot use the GPU ({fault}). {OLD_GPU_ADVICE}", stacklevel=2)
        return "cpu"
    return "cuda"


def needs_cuda_build() -> bool:
    """Return whether PyTorch lacks CUDA, as pip's does on Windows, although NVIDIA's driver is installed."""
    is_hidden = os.environ.get("CUDA_VISIBLE_DEVICES") in ("", "-1")
    return not is_hidden and not torch.backends.cuda.is_built() and shutil.which("nvidia-smi") is not None


def find_gpu_fault(device: torch.device) -> str | None:
    """Return why a small computation fails on a GPU, or None if it works. A card may be listed although this build of
    PyTorch has no kernels for it."""
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # PyTorch says the same in a dozen lines
            torch.ones(1, device=device).add(1).item()
    except Exception as error:  # PyTorch raises RuntimeError, AssertionError, or an error of a deferred call
        first_line = str(error).strip().partition("\n")[0]
        return first_line.partition(". ")[0].rstrip(".") or type(error).__name__
    return None


def warn_of_emulated_amp(config: Config, device: torch.device) -> None:
    """Warn of ``--amp`` on a GPU that only emulates bfloat16. Its convolutions then go without cuDNN."""
    if not config.amp or device.type != "cuda":
        return
    with torch.cuda.device(device):
        is_native = torch.cuda.is_bf16_supported(including_emulation=False)
    if not is_native:
        reason = "this GPU only emulates bfloat16 (its compute capability is below 8)"
        warnings.warn(f"--amp probably slows the run down, because {reason}: start a run without it", stacklevel=2)


def choose_layout(config: Config, model: nn.Module) -> bool | None:
    """Return ``--channels_last``, or False if it is unsafe. That holds on a GPU too, since the CPU tries the layout."""
    if not list_narrow_strided_layers(model):
        return config.channels_last
    if config.channels_last:
        reason = "in that layout, PyTorch can crash on this network's strided 1x1 convolution of few channels"
        warnings.warn(f"{name_flag('channels_last')} has no effect here: {reason}", stacklevel=2)
    return False


def choose_new_execution(config: Config, model: nn.Module, samples: Samples, batches: Batches) -> Execution:
    """Return how a run that begins now is executed. Rank 0 decides for all processes."""
    is_users = is_of_user(NETWORKS, config.model)
    if is_users:
        check_plain_training(config.model, model, samples, batches)
    device = find_device(config.device)
    threads = count_threads(config, device)
    processes = 1 if device.type == "cuda" else int(os.environ.get("LOCAL_WORLD_SIZE", "1"))
    engine = IN_PARTS[0] if config.stages > 1 and config.engine == "auto" else config.engine
    chosen = choose_execution(
        model, samples, batches, engine, choose_layout(config, model), threads, device, autocast_of(config),
        make_optimizer(config), config.dp_noise is not None,
    )  # fmt: skip
    engine, channels_last = distributed.share_json(chosen)
    if config.engine == "auto":
        engine = adapt_engine(engine, device.type, may_record=not config.ledger)  # a signed run cannot fall back
    parts = choose_batch_parts(config, model, samples, batches, engine, threads * processes)
    largest_pass = max(BATCHES_A_PASS * config.batch_size, count_small_piece(samples))
    is_winograd = distributed.share_json(channels_last and choose_winograd(config, model, device))
    execution = Execution(
        name_device(device), engine, threads, channels_last, parts, largest_pass=largest_pass, winograd=is_winograd,
        skips_whitening=True,
    )  # fmt: skip
    if not is_users or config.stages > 1:  # the parts of a pipeline are no mere speed-up
        return execution
    kept = distributed.run_on_rank_0(lambda: choose_safe_speed_ups(config.model, model, samples, batches, execution))
    return replace(execution, **kept)


def choose_winograd(config: Config, model: nn.Module, device: torch.device) -> bool:
    """Return whether a new run uses Winograd's convolution: by default where its gain is measured."""
    is_plain = device.type == "cpu" and config.dtype == "float32" and not config.amp
    if not is_plain or not winograd.list_suitable_layers(model):
        return False
    return winograd.is_faster_here() if config.winograd is None else config.winograd


def name_device(device: torch.device) -> str:
    """Return a device as records name it. Under torchrun, "cuda" is the GPU of each process."""
    return "cuda" if device.type == "cuda" and "LOCAL_RANK" in os.environ else str(device)


def count_threads(config: Config, device: torch.device) -> int:
    """Return the threads of this process. One thread feeds a GPU."""
    processes = int(os.environ.get("LOCAL_WORLD_SIZE", "1"))
    return 1 if device.type == "cuda" else config.threads or max(1, cores() // processes)


def follow_flags(config: Config, execution: Execution) -> Execution:
    """Return a recorded execution with ``--device`` and ``--engine``. "auto" keeps what this machine can keep."""
    try:
        device = find_device(execution.device if config.device == "auto" else config.device)
    except UsageError:
        device = find_device(config.device)
    if name_device(device).removesuffix(":0") != execution.device.removesuffix(":0"):
        engine = adapt_engine(execution.engine, device.type)
        execution = replace(execution, device=name_device(device), engine=engine, threads=count_threads(config, device))
    if config.engine not in ("auto", "measure", execution.engine):
        parts = execution.batch_parts if cuts_batches(config.engine) else 1
        execution = replace(execution, engine=config.engine, batch_parts=parts)
    return execution


def check_engine(job: Job) -> None:
    """Raise :class:`UsageError` where the engine of a job does not suit its device or its network."""
    execution = job.execution
    choose_execution(
        job.model, job.samples, job.batches, execution.engine, execution.channels_last, execution.threads,
        find_device(execution.device), job.engine.autocast, job.optimizer, job.privacy is not None,
    )  # fmt: skip


def choose_batch_parts(
    config: Config, model: nn.Module, samples: Samples, batches: Batches, engine: str, threads: int
) -> int:
    """Return the number of parts that a batch is cut into: ``--batch_parts``, or by a rule that reads how many workers
    train at a time and the threads of all processes here."""
    if config.dp_noise is not None:  # sample by sample anyway
        return 1
    if config.stages > 1:
        return config.microbatches
    if config.batch_parts is None:
        at_once = load_protocol(config).workers_at_once(config)
        return batch_parts(model, samples.shape, int(batches.sizes_N.max()), at_once, threads, engine)
    if config.batch_parts > 1 and not cuts_batches(engine):
        raise UsageError(f"--batch_parts needs --engine {' or '.join(IN_PARTS)}, not '{engine}'.")
    if config.batch_parts > 1 and not splits(model):
        raise UsageError(
            f"--batch_parts cannot be combined with BatchNorm ({config.model}), which needs whole batches: remove the "
            "flag."
        )
    return config.batch_parts


def make_engine(config: Config, model: nn.Module, execution: Execution, may_pad_rows: bool = True) -> Engine:
    """Return what executes the steps of a run."""
    engine = Engine.on(
        find_device(execution.device), model, execution.engine, execution.threads, execution.channels_last,
        autocast_of(config), execution.batch_parts, may_pad_rows, execution.winograd,
    )  # fmt: skip
    engine.largest_pass = execution.largest_pass
    engine.may_fall_back = config.engine == "auto" and not config.ledger
    if engine.batched or config.dp_noise is not None:  # fused attention cannot be batched
        undo_at_end(partial(torch.backends.cuda.enable_flash_sdp, torch.backends.cuda.flash_sdp_enabled()))
        torch.backends.cuda.enable_flash_sdp(False)
    return engine


def make_optimizer(config: Config) -> Optimizer:
    """Return the optimizer of the local steps."""
    weight_decay = load_protocol(config).weight_decay(config)
    settings = {"momentum": config.momentum, "weight_decay": weight_decay}
    if config.optimizer not in ("sgd", "nesterov"):
        settings |= {"beta2": config.beta2, "eps": config.eps}
    return load(OPTIMIZERS, config.optimizer, "optimizer")(**settings)


def autocast_of(config: Config) -> torch.dtype | None:
    """Return the dtype of the workers' mixed precision. A last layer alone is faster without it."""
    is_last_layer_alone = config.trainable == "head" and config.has_bfloat16_features
    return torch.bfloat16 if config.amp and not is_last_layer_alone else None
