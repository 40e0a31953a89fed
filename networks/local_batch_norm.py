"""Let SyncBatchNorm normalize each worker's own batch. The other processes of a run hold other workers' models."""

from __future__ import annotations

from torch import Tensor, nn


class LocalBatchNorm(nn.SyncBatchNorm):
    """Compute as BatchNorm does, with the tensors and settings of a SyncBatchNorm."""

    def forward(self, input: Tensor) -> Tensor:
        """Skip the exchange between processes."""
        return super(nn.SyncBatchNorm, self).forward(input)


def stop_synchronizing(model: nn.Module) -> None:
    """Turn each SyncBatchNorm of a network into a local one, in place. A subclass keeps what it adds."""
    for layer in model.modules():
        kind = type(layer)
        if kind is nn.SyncBatchNorm:
            layer.__class__ = LocalBatchNorm
        elif issubclass(kind, nn.SyncBatchNorm) and not issubclass(kind, LocalBatchNorm):
            layer.__class__ = type(kind.__name__, (kind, LocalBatchNorm), {})
