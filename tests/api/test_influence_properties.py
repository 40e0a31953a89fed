"""dl.influence scores the real model and loss, and what must not matter does not."""

import copy
from contextlib import nullcontext
from functools import partial

import numpy as np
import pytest
import torch
from torch import nn
from torch.nn import functional as F
from torch.nn.utils.rnn import pad_sequence
from torch.utils.checkpoint import checkpoint
from torch.utils.data import DataLoader, TensorDataset

import decentralized as dl
from decentralized.attribution import kfac
from decentralized.utils.errors import UsageError

WEIGHTS = torch.tensor([1.0, 9.0, 2.0]).double()
seeds = pytest.mark.parametrize("seed", range(2))


def assert_same(table, expected):
    np.testing.assert_allclose(table, expected, atol=1e-5 * np.abs(expected).max(axis=None), rtol=0)


def correlate(table, expected):
    """Return the lowest rank correlation of a row."""
    return table.corrwith(expected, axis=1, method="spearman").min()


def make_rows(seed=0, classes=3, outputs=3):
    torch.manual_seed(seed)
    network = nn.Sequential(nn.Linear(4, 8), nn.Tanh(), nn.Linear(8, outputs)).double()
    return network, torch.randn(40, 4).double(), torch.arange(40) % classes


def score_rows(network, X, y, **options):
    return dl.influence(network, (X, y), (X[:3], y[:3]), **options)


class Tagger(nn.Module):
    def __init__(self):
        super().__init__()
        self.words = nn.Embedding(9, 4).requires_grad_(False).double()
        self.layers = make_rows()[0]
        self.most_tokens = 0

    def forward(self, input_ids, attention_mask):
        if torch.is_grad_enabled():
            self.most_tokens = max(self.most_tokens, input_ids.numel())
        return self.layers(self.words(input_ids))


def make_texts(seed, count=12):
    torch.manual_seed(seed)
    return [torch.randint(9, (length,)) for length in torch.randint(3, 9, (count,))]


def pad(texts, extra=0, classes=3):
    tokens = F.pad(pad_sequence(texts, batch_first=True, padding_value=-1), (0, extra), value=-1)
    labels = (tokens % classes).masked_fill(tokens < 0, -100)
    return {"input_ids": tokens.clamp(min=0), "attention_mask": (tokens >= 0).long(), "labels": labels}


def score_texts(model, texts, collate=pad, **options):
    return dl.influence(model, DataLoader(texts, collate_fn=collate), collate(texts[:2]), **options)


# ---- what must not matter


@seeds
@pytest.mark.parametrize(
    "loss",
    [
        None,
        nn.CrossEntropyLoss(),
        lambda outputs, labels: F.cross_entropy(outputs.mT, labels),
        lambda outputs, labels: F.cross_entropy(outputs.mT, labels, reduction="none"),
    ],
)
@pytest.mark.filterwarnings("error::UserWarning")
def test_padding_and_memory_change_no_score(seed, loss):
    texts, model = make_texts(seed), Tagger()
    unpadded = score_texts(model, texts, memory_gb=1e-9)  # one text at a time
    assert_same(score_texts(model, texts, partial(pad, extra=7), loss=loss), unpadded)


@seeds
def test_batches_and_containers_change_no_score(seed, monkeypatch):
    texts, model = make_texts(seed), Tagger()
    expected = score_texts(model, texts)
    monkeypatch.setattr(kfac, "CACHED_BATCH", 5)
    columns = {name: values.tolist() for name, values in pad(texts).items()} | {"text": ["a text"] * 12}
    records = [dict(zip(columns, row, strict=True)) for row in zip(*columns.values(), strict=True)]
    pairs = [((row["input_ids"], row["attention_mask"]), row["labels"]) for row in records]
    for train in columns, records, DataLoader(pairs, 7):
        assert_same(dl.influence(model, train, records[:2]), expected)


def test_nested_lists_are_tensors_and_an_unused_field_is_named(capsys):
    network, X, y = make_rows()
    records = [{"input": row.view(2, 2).tolist(), "label": label, "age": 1} for row, label in zip(X, y, strict=True)]
    assert_same(dl.influence(nn.Sequential(nn.Flatten(), network), records, records[:3]), score_rows(network, X, y))
    assert capsys.readouterr().err.count("left out: age") == 1


@seeds
def test_autocast_keeps_the_ranks(seed):
    network, X, y = make_rows(seed)
    expected = score_rows(network.float(), X, y)
    with torch.autocast("cpu", torch.bfloat16):
        assert correlate(score_rows(network, X, y), expected) > 0.99
        assert torch.is_autocast_enabled("cpu")


@seeds
def test_one_logit_ranks_as_two_do(seed):
    one, X, y = make_rows(seed, classes=2, outputs=1)
    two = nn.Sequential(*one[:2], nn.Linear(8, 2).double())
    two[2].load_state_dict({name: torch.cat([-value, value]) / 2 for name, value in one[2].state_dict().items()})
    for queries in X[:3], (X[:3], y[:3]):
        assert correlate(dl.influence(one, (X, y), queries), dl.influence(two, (X, y), queries)) > 0.95


@seeds
@pytest.mark.parametrize("activation", [nn.Tanh(), nn.ReLU()])
def test_units_and_offsets_of_columns_keep_the_ranks(seed, activation):
    network, X, y = make_rows(seed)
    network[1] = activation
    expected = score_rows(network, X, y)
    units, offsets = torch.tensor([[1e-5, 2, 300, 1e11], [0, 2000, -1200, 1e12]]).double()
    with torch.no_grad():
        network[0].weight /= units
        network[0].bias -= network[0].weight @ offsets
    assert correlate(score_rows(network.float(), X * units + offsets, y), expected) > 0.99


@pytest.mark.parametrize("skew", [torch.clone, torch.exp])
def test_the_scores_of_a_regression_follow_exact_retraining(skew):
    X = skew(make_rows()[1])
    rows, y = F.pad(X, (0, 1), value=1.0), X.sum(1) + torch.randn(40)
    whole = rows.pinverse() @ y
    without = torch.stack([rows[kept].pinverse() @ y[kept] for kept in ~torch.eye(40, dtype=torch.bool)], 1)
    layer = nn.Linear(4, 1).double()
    layer.load_state_dict({"weight": whole[None, :4], "bias": whole[4:]})
    table = dl.influence(layer, (X, y), (X[:3], y[:3] + 5))
    assert correlate(table, 0 * table + (rows[:3] @ without - y[:3, None] - 5).square().numpy()) > 0.95


# ---- the loss


@pytest.mark.filterwarnings("error::UserWarning")
def test_class_weights_count_in_every_form():
    network, X, y = make_rows()
    expected = score_rows(network, X, y, loss=F.cross_entropy) * WEIGHTS[y[:3]].outer(WEIGHTS[y]).numpy()
    for loss in (
        nn.CrossEntropyLoss(WEIGHTS),
        nn.CrossEntropyLoss(WEIGHTS, reduction="sum"),
        lambda outputs, labels: F.nll_loss(outputs.log_softmax(1), labels, WEIGHTS),
    ):
        assert_same(score_rows(network, X, y, loss=loss), expected)


def test_weights_that_cannot_be_recovered_are_asked_for():
    def loss(outputs, labels):
        return F.cross_entropy(outputs, labels, reduction="none") @ WEIGHTS[labels] / WEIGHTS[labels].sum()

    with pytest.warns(UserWarning, match='reduction="none"'):
        score_rows(*make_rows(), loss=loss)


def test_a_sum_over_tokens_stays_a_sum():
    texts, model = make_texts(0), Tagger()
    lengths = np.array([len(text) for text in texts])
    sums = score_texts(model, texts, loss=nn.CrossEntropyLoss(reduction="sum"))
    assert_same(sums, score_texts(model, texts) * np.outer(lengths[:2], lengths))


def test_soft_targets_and_ignored_labels_count_as_in_pytorch():
    network, X, y = make_rows()
    shares = torch.randn(40, 3).softmax(1)
    assert_same(score_rows(network, X, shares), score_rows(network, X, shares, loss=nn.CrossEntropyLoss()))
    y[5] = -100
    assert score_rows(network, X, y).any().tolist() == (y >= 0).tolist()


def make_targets(kind):
    network, X, y = make_rows(outputs=1 if kind == "one logit" else 3)
    targets = {"one logit": y % 2, "one-hot": F.one_hot(y), "multi-label": X[:, :3] > 0, "regression": X[:, :3]}[kind]
    return network, X.repeat(3, 1), torch.cat([targets.double()] * 3)


@pytest.mark.parametrize(
    "kind, value, task",
    [("one-hot", 1, "multi-label"), ("one-hot", 1 / 3, "soft"), ("one logit", 0.5, "regression"),
     ("multi-label", -1, "regression")],
)  # fmt: skip
def test_a_row_that_decides_the_task_is_named(kind, value, task, capsys):
    network, X, targets = make_targets(kind)
    targets[101] = value
    with pytest.warns(UserWarning, match=f"1 of 120 .* sample 101, alone decide .*{task}.*loss=") as caught:
        score_rows(network, X, targets)
    assert task in capsys.readouterr().err and caught[0].filename == __file__


@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("kind, value", [("one logit", -100), ("one-hot", -100), ("multi-label", -100), ("one-hot", 0)])
def test_an_ignored_label_keeps_the_task(kind, value):
    network, X, targets = make_targets(kind)
    expected = score_rows(network, X, targets)
    targets[7] = value
    with nullcontext() if value else pytest.warns(UserWarning, match="sample 7, name no class"):
        table = score_rows(network, X, targets)
    assert not table.pop(7).any() and correlate(table, expected.drop(columns=7)) > 0.98


@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("kind, value, task", [("one-hot", 0, "multi-label"), ("regression", -100, "regression")])
def test_many_empty_rows_and_regression_targets_are_not_ignored(kind, value, task, capsys):
    network, X, targets = make_targets(kind)
    targets[::4] = value
    assert score_rows(network, X, targets).all(axis=None) and task in capsys.readouterr().err


# ---- the model


def test_batch_norm_without_statistics_gets_those_of_the_training_samples():
    network, X, y = make_rows()
    without = nn.Sequential(nn.BatchNorm1d(4, affine=False, track_running_stats=False), network).double()
    twin = nn.Sequential(nn.BatchNorm1d(4, affine=False, momentum=1.0), network).double()
    twin(X + 3)
    assert_same(score_rows(without, X + 3, y), score_rows(twin, X + 3, y))
    assert without[0].running_mean is None and not without[0].track_running_stats


@pytest.mark.parametrize("change, words", [(F.dropout, "random numbers"), (lambda x: x - x.mean(0), "in a batch")])
def test_unsteady_outputs_are_named(change, words):
    network, X, y = make_rows()
    network[1].forward = change
    with pytest.warns(UserWarning, match=words):
        score_rows(network, X, y)


@pytest.mark.slow
def test_compiled_and_checkpointed_models_have_the_plain_scores():
    network, X, y = make_rows()
    compiled, frozen = copy.deepcopy(network), copy.deepcopy(network).requires_grad_(False)
    compiled[0].compile(backend="aot_eager")
    frozen.forward = partial(checkpoint, frozen.forward, use_reentrant=False)
    for model in compiled, nn.DataParallel(torch.compile(network, backend="aot_eager")), frozen:
        assert_same(score_rows(model, X, y), score_rows(network, X, y))
    assert not any(parameter.requires_grad for parameter in frozen.parameters())


def test_short_texts_at_the_start_do_not_size_the_batches():
    model = Tagger()
    score_texts(model, [*make_texts(0, 30), torch.arange(500) % 9], memory_gb=0.005)
    assert model.most_tokens == 2 * 500


@pytest.mark.parametrize("error", [torch.OutOfMemoryError(), RuntimeError("MPS backend out of memory (MPS allocated")])
def test_it_begins_again_with_half_if_the_memory_runs_out(error):
    def refuse_large_batches(_, inputs):
        if len(inputs[0]) > 8:
            raise error

    network, X, y = make_rows()
    expected = score_rows(network, X, y)
    network.register_forward_pre_hook(refuse_large_batches)
    assert_same(score_rows(network, X, y, memory_gb=0.001), expected)


GPT = {"vocab_size": 9, "n_embd": 16, "n_layer": 1, "n_head": 2, "n_positions": 16, "pad_token_id": 0}


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:kfac leaves out")
def test_a_causal_language_model_has_its_own_loss(transformers):
    texts = make_texts(0)
    model = transformers.GPT2LMHeadModel(transformers.GPT2Config(**GPT)).double()
    score = partial(score_texts, model, texts)
    expected = score(partial(pad, classes=9), loss=partial(model.loss_function, vocab_size=9), memory_gb=1e-9)
    for loss in None, nn.CrossEntropyLoss():
        assert_same(score(partial(pad, classes=9, extra=3), loss=loss), expected)

    def shift(texts):
        batch = pad(texts, classes=9)
        return (batch["input_ids"][:, :-1], batch["attention_mask"][:, :-1]), batch["labels"][:, 1:]

    assert_same(dl.influence(model, DataLoader(texts, collate_fn=shift), pad(texts[:2], classes=9)), expected)
    wrapper = nn.ModuleList([model])
    wrapper.forward = lambda **inputs: model(**inputs).logits
    assert_same(score_texts(wrapper, texts, partial(pad, classes=9)), expected)
    t5 = transformers.T5ForConditionalGeneration(transformers.T5Config(vocab_size=9, d_model=8, num_layers=1))
    with pytest.raises(UsageError, match="such as T5"):
        score_texts(t5, texts)


@pytest.mark.slow
def test_a_frozen_adapter_counts_beside_a_trainable_head(transformers, peft, capsys):
    samples = pad(make_texts(0)) | {"labels": torch.arange(12) % 2}
    base = transformers.GPT2ForSequenceClassification(transformers.GPT2Config(**GPT))
    lora = peft.LoraConfig(task_type="SEQ_CLS", init_lora_weights=False, fan_in_fan_out=True)
    model = peft.get_peft_model(base, lora)
    expected = dl.influence(model, samples, samples, quiet=True)
    base.transformer.requires_grad_(False)
    assert_same(dl.influence(model, samples, samples), expected)
    assert "kfac scores 3 of 10 layers (7 frozen)" in capsys.readouterr().err


# ---- the queries


def name_classes(X, y, names):
    dataset = TensorDataset(X, y)
    dataset.classes = list(names)
    return dataset


def test_the_classes_of_queries_are_matched_by_name():
    network, X, y = make_rows()
    train = name_classes(X, y, "abc")
    table = dl.influence(network, train, DataLoader(name_classes(X[1:3], y[:2], "bc")))
    assert_same(table, score_rows(network, X, y)[1:])
    with pytest.raises(UsageError, match="lacks these classes of the queries: z"):
        dl.influence(network, train, name_classes(X[1:3], y[:2], "bz"))
    with pytest.warns(UserWarning, match="cannot be matched"):
        dl.influence(network, train, name_classes(X[:1], y[:1], ["images"]))


def test_log_probabilities_count_like_logits():
    network, X, y = make_rows()
    network.append(nn.LogSoftmax(1))
    assert_same(score_rows(network, X, y, loss=F.nll_loss), score_rows(network, X, y, loss=F.cross_entropy))


def test_classes_come_first_for_pytorchs_loss_if_the_shapes_cannot_tell():
    torch.manual_seed(0)
    samples = nn.Conv1d(2, 3, 1), torch.randn(12, 2, 3), torch.randint(3, (12, 3))
    expected = score_rows(*samples, loss=lambda outputs, labels: F.cross_entropy(outputs, labels))
    assert_same(score_rows(*samples, loss=nn.CrossEntropyLoss()), expected)
    with pytest.raises(UsageError, match="pass loss="):
        score_rows(*samples)
