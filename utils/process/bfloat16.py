"""Find out how this processor computes in bfloat16."""

from __future__ import annotations

import os
from enum import Enum

import torch

ISA_VARIABLES = ("ONEDNN_MAX_CPU_ISA", "DNNL_MAX_CPU_ISA")  # they make oneDNN imitate an older processor


class Support(Enum):
    """Name the kernels that multiply in bfloat16, from the fastest to the slowest."""

    AMX = "AMX"
    NATIVE = "bfloat16 instructions without AMX"
    EMULATED = "emulated by oneDNN"
    FALLBACK = "without oneDNN"


def find_support() -> Support:
    """Return the best kernels for bfloat16 that PyTorch will use on this CPU."""
    # oneDNN also says yes on plain AVX-512, where it emulates the instructions.
    if not torch.backends.mkldnn.is_available() or not torch.ops.mkldnn._is_mkldnn_bf16_supported():
        return Support.FALLBACK
    has_amx, has_instructions = read_capabilities()
    limit = next((os.environ[name].upper() for name in ISA_VARIABLES if os.environ.get(name)), "ALL")
    allows_amx = limit in ("ALL", "DEFAULT") or "AMX" in limit
    if has_amx and allows_amx:
        return Support.AMX
    if has_instructions and limit not in ("AVX512_CORE", "AVX512_CORE_VNNI"):
        return Support.NATIVE
    return Support.EMULATED


def read_capabilities() -> tuple[bool, bool]:
    """Return whether the processor has AMX, and whether it has other instructions for bfloat16."""
    if hasattr(torch.cpu, "get_capabilities"):  # from PyTorch 2.11 on
        capabilities = torch.cpu.get_capabilities()
        return bool(capabilities.get("amx_bf16")), bool(capabilities.get("avx512_bf16") or capabilities.get("bf16"))
    has_amx = getattr(torch.cpu, "_is_amx_tile_supported", lambda: False)()
    has_instructions = getattr(torch.cpu, "_is_avx512_bf16_supported", lambda: False)()
    return has_amx, has_instructions
