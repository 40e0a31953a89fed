"""Load tensors into a network, also from a file that names them as an older version of its library did."""

from __future__ import annotations

import re
from collections import OrderedDict
from collections.abc import Mapping

from torch import Tensor, nn

# torchvision's files of DenseNet and ViT are older than its modules. It renames their tensors while it loads them,
# which is too late for code that first compares names.
FORMER_NAMES = {
    re.compile(r"(denselayer\d+\.(?:norm|conv))\.([12])\."): r"\1\2.",
    re.compile(r"(encoder_layer_\d+\.mlp)\.linear_1\."): r"\1.0.",
    re.compile(r"(encoder_layer_\d+\.mlp)\.linear_2\."): r"\1.3.",
}


def load_state(model: nn.Module, state: Mapping[str, Tensor], strict: bool = True) -> tuple[list[str], list[str]]:
    """Load a plain dictionary as ``load_state_dict`` does, and return the missing and the unexpected names.

    A real ``state_dict`` also carries the version of each layer. Without it, a layer takes the tensors for those of its
    oldest version, or refuses them, as MNASNet does."""
    versioned = OrderedDict(state)
    vars(versioned)["_metadata"] = getattr(model.state_dict(), "_metadata", None)
    return model.load_state_dict(versioned, strict=strict)


def update_names(state: Mapping[str, Tensor], model: nn.Module) -> dict[str, Tensor]:
    """Return tensors under torchvision's current names, unless the network itself has the former ones."""
    own_names = list(model.state_dict())
    for former, current in FORMER_NAMES.items():
        if not any(former.search(name) for name in own_names):
            state = {former.sub(current, name): tensor for name, tensor in state.items()}
    return dict(state)
