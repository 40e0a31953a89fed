"""Test that a run says when its model is no better than guessing."""

import numpy as np
import pytest

import decentralized as dl


@pytest.mark.filterwarnings("ignore:.*no better than guessing")
@pytest.mark.parametrize("is_noise", [True, False])
def test_a_multi_label_model_guesses_only_on_noise(tmp_path, is_noise):
    inputs, noise = np.random.default_rng(0).normal(size=(2, 1500, 6))
    labels = ((noise if is_noise else inputs) > 0).astype(int)
    run = dl.train((inputs, labels), model="linear", workers=2, epochs=2, results_dir=tmp_path)
    assert run.summary.get("is_guessing", False) == is_noise
