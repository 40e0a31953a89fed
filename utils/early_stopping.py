"""Stop a run when the validation loss no longer falls."""

from __future__ import annotations

import math
from dataclasses import dataclass, field


@dataclass
class EarlyStopping:
    """Counts the rounds since the best validation loss.

    ``patience``: so many rounds stop the run; 0 never stops. ``min_delta``: an improvement is a loss
    below the best by more than this. A NaN or infinite loss is no improvement. ``best_round``: the rounds after which
    the loss was best; 0 before the first improvement.
    """

    patience: int
    min_delta: float = 0.0
    best: float | None = field(default=None, init=False)
    best_round: int = field(default=0, init=False)

    def update(self, val_loss: float, done: int) -> bool:
        """Take one evaluation's loss, after ``done`` rounds; True means stop now."""
        if math.isfinite(val_loss) and (self.best is None or val_loss < self.best - self.min_delta):
            self.best, self.best_round = float(val_loss), done
        return 0 < self.patience <= done - self.best_round

    def state_dict(self) -> dict[str, float | int | None]:
        """What a checkpoint must keep, as JSON values (patience and min_delta belong to the config)."""
        return {"best": self.best, "best_round": self.best_round}

    def load_state_dict(self, state: dict[str, float | int | None]) -> None:
        """Continue from ``state_dict()``'s result."""
        self.best = state["best"]
        self.best_round = state["best_round"]
