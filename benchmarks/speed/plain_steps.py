"""What a user would write instead of this project: the baselines of five_steps.py, which times them as commands too.

Each imports only its own libraries, since a command's time includes that.
"""

from __future__ import annotations

import importlib

import pandas as pd

EPOCHS = 5
TRAINED = 0.72  # of the rows, as in a run, whose other rows validate and test


def train_in_loop(table: pd.DataFrame) -> None:
    """Train an MLP by SGD on batches of 32."""
    import torch
    from torch import nn

    table = table.head(round(TRAINED * len(table)))
    labels_n = torch.tensor(table["label"].to_numpy())
    inputs_nF = torch.tensor(table.drop(columns="label").to_numpy()).float()
    inputs_nF = (inputs_nF - inputs_nF.mean(0)) / inputs_nF.std(0)
    model = nn.Sequential(nn.Linear(inputs_nF.shape[1], 64), nn.ReLU(), nn.Linear(64, int(labels_n.max()) + 1))
    optimizer = torch.optim.SGD(model.parameters(), lr=0.05, momentum=0.9)
    for _ in range(EPOCHS):
        for ids_B in torch.randperm(len(labels_n)).split(32):
            optimizer.zero_grad()
            nn.functional.cross_entropy(model(inputs_nF[ids_B]), labels_n[ids_B]).backward()
            optimizer.step()


def check_by_cleanlab(table: pd.DataFrame) -> None:
    """Find wrong labels by the probabilities of a cross-validated logistic regression."""
    from sklearn.linear_model import LogisticRegression
    from sklearn.model_selection import cross_val_predict
    from sklearn.preprocessing import scale

    labels_n = table["label"].to_numpy()
    inputs_nF = scale(table.drop(columns="label"))
    probabilities_nC = cross_val_predict(LogisticRegression(), inputs_nF, labels_n, method="predict_proba")
    importlib.import_module("cleanlab.filter").find_label_issues(labels_n, probabilities_nC, n_jobs=1)


BASELINES = {"loop": train_in_loop, "cleanlab": check_by_cleanlab}


def run_baseline(name: str, path: str) -> None:
    """Read a table, and run one of the baselines on it."""
    BASELINES[name](pd.read_csv(path))
