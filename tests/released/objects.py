"""Programs that pass objects to ``dl.train``: store.py stores their runs, and tests pass the same objects again.

Runs have their default names, which contain digests of the objects as the version read them.
"""

import sys
from pathlib import Path

import numpy as np
import pandas as pd
import torch
from sklearn.datasets import load_wine
from torch import nn

import decentralized as dl

FLAGS = {"workers": 2, "epochs": 2, "batch_size": 16, "threads": 1, "engine": "threads", "quiet": True}


def pass_frame(results):
    """Pass a DataFrame with an index of its own, an identifier, a gap, truth values, and words as labels."""
    wine = load_wine(as_frame=True)
    frame = wine.data.iloc[:, :5].assign(id=np.arange(len(wine.target)), is_dark=wine.data["color_intensity"] > 5)
    frame.iloc[3, 1] = np.nan
    frame["grower"] = np.array(["Rossi", "None", "Bianchi"])[wine.target]
    return {"data": frame.set_index(pd.Index([f"cask {i}" for i in frame.index])), "label_column": "grower"}


def pass_module(results):
    """Pass arrays, and a module with the same weights on every processor."""
    network = nn.Sequential(nn.Linear(13, 4), nn.Tanh(), nn.Linear(4, 3))
    for parameter in network.parameters():
        parameter.data = (torch.arange(parameter.numel()) * 7 % 11 - 5).view_as(parameter) / 16
    return {"data": load_wine(return_X_y=True), "model": network}


def pass_trained_model(results):
    """Pass the model of the run of :func:`pass_module`, and data with other means."""
    inputs, labels = load_wine(return_X_y=True)
    [folder] = Path(results).glob("*_Sequential-*")
    run = dl.open(folder, model=pass_module(results)["model"])
    return {"data": (inputs[::2] + 1, labels[::2]), "model": run.model}


PROGRAMS = {"mlp": pass_frame, "Sequential": pass_module, "Model": pass_trained_model}  # by a word in the run's name


if __name__ == "__main__":
    for program in PROGRAMS.values():
        dl.train(**program(sys.argv[1]), **FLAGS, results_dir=sys.argv[1]).scores("cascade")
