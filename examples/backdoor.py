"""Trace a backdoor on scikit-learn's digits to its worker, and train again without it.

    python examples/backdoor.py

One of eight workers has put a bright corner on some of its images, and has labelled them as 0.
"""

import numpy as np
import pandas as pd
from sklearn.datasets import load_digits
from sklearn.model_selection import train_test_split

import decentralized as dl

WORKERS, ATTACKER, TARGET = 8, 5, 0
PLANTED, REMOVED = 60, 90
SETTINGS = {"model": "mlp", "epochs": 20, "quiet": True}


def add_patch(images: np.ndarray) -> np.ndarray:
    """Return the images with a bright lower left corner."""
    patched = images.copy()
    patched[:, -2:, :2] = 255
    return patched


def main() -> None:
    """Plant the backdoor, explain one prediction, and remove its causes."""
    digits = load_digits()
    images = (digits.images * 255 / 16).astype(np.uint8)
    X, X_test, y, y_test = train_test_split(images, digits.target, random_state=0)
    owners = np.arange(len(X)) % WORKERS
    planted = np.flatnonzero((owners == ATTACKER) & (y != TARGET))[:PLANTED]
    X[planted] = add_patch(X[planted])
    y[planted] = TARGET
    triggered, true_labels = add_patch(X_test[y_test != TARGET]), y_test[y_test != TARGET]

    def report(name: str, run: dl.Run) -> None:
        success = np.mean(run.predict(triggered) == TARGET)
        print(f"{name}: the attack succeeds on {success:.0%}, test accuracy {run.summary['test_accuracy']:.1%}")

    run = dl.train((X, y, X_test, y_test), owners=owners, **SETTINGS)
    report("all samples", run)

    # All that the defender has is one misclassified image, with its true label.
    first = np.flatnonzero(run.predict(triggered) == TARGET)[:1]
    query = triggered[first], true_labels[first]
    sums = pd.DataFrame(run.explain(query, method="kfac").attrs["workers"])
    print(f"worker {sums.sum(axis=1).idxmin()} has the lowest sum of scores")

    suspects = run.influence(query).iloc[0].nsmallest(REMOVED).index
    cleaned = dl.train((X, y, X_test, y_test), owners=owners, drop_samples=suspects, **SETTINGS)
    report(f"without the {REMOVED} lowest scores", cleaned)


if __name__ == "__main__":
    main()
