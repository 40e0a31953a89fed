"""Find out how this processor computes in bfloat16."""

from __future__ import annotations

import os
from enum import Enum
from typing import NamedTuple

import torch

ISA_VARIABLES = ("ONEDNN_MAX_CPU_ISA", "DNNL_MAX_CPU_ISA")  # they make oneDNN imitate an older processor


class Support(Enum):
    """Name the kernels that multiply in bfloat16, from the fastest to the slowest."""

    AMX = "AMX"
    AMD = "AMD's bfloat16 instructions"
    NATIVE = "bfloat16 instructions without AMX"
    EMULATED = "emulated by oneDNN"
    FORWARD_ONLY = "oneDNN has no kernels for gradients"
    FALLBACK = "without oneDNN"


class Processor(NamedTuple):
    """Say what a processor has for bfloat16."""

    has_amx: bool = False
    has_instructions: bool = False
    is_amd: bool = False
    is_avx2_only: bool = False


def find_support() -> Support:
    """Return the best kernels for bfloat16 that PyTorch will use on this CPU."""
    # oneDNN also says yes on plain AVX-512, where it emulates the instructions, and on Lunar Lake and Arrow Lake.
    if not torch.backends.mkldnn.is_available() or not torch.ops.mkldnn._is_mkldnn_bf16_supported():
        return Support.FALLBACK
    processor = read_processor()
    limit = next((os.environ[name].upper() for name in ISA_VARIABLES if os.environ.get(name)), "ALL")
    if processor.is_avx2_only or limit.startswith("AVX2"):
        return Support.FORWARD_ONLY
    allows_amx = limit in ("ALL", "DEFAULT") or "AMX" in limit
    if processor.has_amx and allows_amx:
        return Support.AMX
    if processor.has_instructions and limit not in ("AVX512_CORE", "AVX512_CORE_VNNI"):
        return Support.AMD if processor.is_amd else Support.NATIVE
    return Support.EMULATED


def read_processor() -> Processor:
    """Return what PyTorch knows of this processor."""
    capabilities = torch.cpu.get_capabilities()
    return Processor(
        has_amx=bool(capabilities.get("amx_bf16")),
        has_instructions=bool(capabilities.get("avx512_bf16") or capabilities.get("bf16")),
        is_amd="AMD" in capabilities.get("cpu_name", ""),
        is_avx2_only=bool(capabilities.get("avx2")) and not capabilities.get("avx512_f"),
    )
