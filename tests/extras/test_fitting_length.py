"""The defaults keep the end of a text or a clip, and its high frequencies."""

import numpy as np
import pandas as pd
import pytest
import torch
from scipy.io import wavfile

import decentralized as dl
from decentralized.extras.fitting_length import choose_values
from decentralized.extras.sample_length import choose_length
from decentralized.peers.private.private_samples import describe_form
from decentralized.training.core.data_split import load_data, resolve_workers
from decentralized.utils.args import Config
from tests.peers.teams import SmallTeam
from tests.peers.test_next_run import begin_next_run

TINY = {"layers": 1, "heads": 1, "width": 4, "workers": 2, "partition": "iid", "max_rounds": 1, "quiet": True}
pytestmark = pytest.mark.filterwarnings("ignore:the model always gives the same prediction")


def make_texts(lengths, first=0):
    """Return texts whose last word tells their class."""
    labels = ["good", "poor"] * (len(lengths) // 2)
    texts = [f"{first + k} ".ljust(length - 4, "x") + labels[k] for k, length in enumerate(lengths)]
    return pd.DataFrame({"text": texts, "label": labels})


def write_clips(folder, seconds, rate, pitches=(500, 900)):
    """Write clips whose last half second tells their class."""
    rng = np.random.default_rng(0)
    time = np.arange(int(seconds * rate)) / rate
    for pitch in pitches:
        (folder / str(pitch)).mkdir(parents=True)
        for k in range(10):
            wave = rng.normal(0, 0.01, len(time)) + 0.3 * np.sin(2 * np.pi * pitch * time) * (time > seconds - 0.5)
            wavfile.write(folder / str(pitch) / f"{k}.wav", rate, wave.astype(np.float32))
    return str(folder)


@pytest.mark.parametrize(("lengths", "flags", "context"), [
    ([600] * 20, {}, 640),
    ([30] * 39 + [5000], {}, 256),
    ([5000] * 20, {}, 1024),
    ([600] * 20, {"context": 256}, 256),
    ([600] * 20, {"model": "gpt"}, 256),
])  # fmt: skip
def test_the_context_follows_long_texts(tmp_path, capsys, lengths, flags, context):
    make_texts(lengths).to_csv(tmp_path / "texts.csv", index=False)
    config = resolve_workers(Config(dataset_name="text", dataset_path=str(tmp_path / "texts.csv"), **flags))
    assert config.context == context
    assert (f"read with --context {context}" in capsys.readouterr().err) == (context > 256)
    data = load_data(config)
    assert data.inputs_n.shape[1] == min(context, max(lengths))
    assert set(data.reading) == {"kind", "tokenizer"}


@pytest.mark.parametrize(("seconds", "rate", "flags", "expected"), [
    (4.5, 4000, {}, (5, 8000)),
    (1, 16000, {}, (3, 16000)),
    (4.5, 9000, {"sound_seconds": 3.0, "sample_rate": 8000}, (3, 8000)),
])  # fmt: skip
def test_the_length_and_the_rate_follow_the_clips(tmp_path, seconds, rate, flags, expected):
    path = write_clips(tmp_path, seconds, rate)
    reading = load_data(resolve_workers(Config(dataset_name="audiofolder", dataset_path=path, **flags))).reading
    assert (reading["seconds"], reading["sample_rate"]) == expected


def test_many_samples_stay_within_memory():
    assert choose_length(np.full(20_000, 60), step=1, longest=30, unit_bytes=10_000) == 10


def test_a_private_team_keeps_the_default():
    assert describe_form(Config(dataset_name="text"), None).shape == (256,)


@pytest.mark.slow
def test_a_model_predicts_and_goes_on_as_it_has_read_its_clips(tmp_path):
    write_clips(tmp_path / "high", 4, 16000, pitches=(5000, 7000))
    flags = {"workers": 2, "partition": "iid", "epochs": 8, "lr": 0.001, "quiet": True, "results_dir": tmp_path}
    files = sorted(map(str, (tmp_path / "high").glob("*/*.wav")))
    labels = ["low"] * 10 + ["high"] * 10
    run = dl.train((files, labels), "linear", **flags)
    assert list(run.predict(files)) == labels
    weights = str(run.stage / "model.safetensors")
    path = write_clips(tmp_path / "other", 1, 22050)
    config = resolve_workers(Config(dataset_name="audiofolder", dataset_path=path, model="linear", weights=weights))
    assert (config.sound_seconds, config.sample_rate) == (4, 16000)


@pytest.mark.slow
def test_a_program_continues_its_run_on_long_texts(tmp_path):
    texts = make_texts([300] * 30)
    run = dl.train(texts, results_dir=tmp_path, **TINY)
    assert run.config["context"] == 384
    assert dl.train(texts, results_dir=tmp_path, **TINY).folder == run.folder
    good, poor = dl.open(run.folder, data=texts).predict_proba(["x" * 296 + "good", "x" * 296 + "poor"])
    assert not np.array_equal(good, poor)


@pytest.mark.slow
def test_all_owners_read_as_much_as_one_of_them_needs(tmp_path):
    paths = [tmp_path / "short.csv", tmp_path / "long.csv"]
    make_texts([30] * 39 + [350]).to_csv(paths[0], index=False)
    make_texts([300] * 20, first=100).to_csv(paths[1], index=False)
    flags = "--dataset_name text --layers 1 --heads 1 --width 4 --max_rounds 1"
    team = SmallTeam(tmp_path, paths, flags, has_scores=False)
    owners = team.finish("train")
    for owner, longest in zip(owners, (350, 300), strict=True):
        data = owner.job.dataset
        tokens = torch.cat([data.inputs_n, data.test_inputs_m])
        assert tokens.shape[1] == 350 and (tokens != data.vocabulary - 1).sum(1).max() == longest

    begin_next_run(team)
    make_texts([300] * 40, first=100).to_csv(paths[1], index=False)
    later = team.finish("train")[1].job.dataset
    assert set(data.test_sources) <= set(later.test_sources) and len(team.read_models()) == 1


@pytest.mark.slow
@pytest.mark.parametrize(("positions", "context"), [(300, 296), (4096, 512)])
def test_a_pretrained_network_limits_the_context(tmp_path, positions, context):
    transformers = pytest.importorskip("transformers")
    transformers.BertConfig(max_position_embeddings=positions).save_pretrained(tmp_path)
    config = Config(dataset_name="text", model=f"hf:{tmp_path}")
    assert choose_values(config, {"context": 1024}) == {"context": context}
