"""What a run advises under an attack can be followed, and protects its workers."""

import pytest

from decentralized import main
from decentralized.training.core.attack_advice import advise_against_attack, list_exposed_workers
from tests.command import arguments, refused, train
from tests.runs import digits_job


@pytest.mark.parametrize(
    "attack, mode, rule, advice",
    [
        ("4:noise", "all", "trimmed_mean", "--aggregation median"),
        ("1:noise", "ring", "clipped", "--aggregation median, on this graph or with --mode all"),
        ("4:noise", "ring", "median", "--mode all"),
        ("4:noise", "ring", "mean", "--mode all --aggregation median"),
        ("5:noise", "all", "median", "--byzantine 4:noise"),
        ("4:noise", "all", "median", None),
        (None, "ring", "mean", None),
    ],
)
def test_the_advice_follows_the_graph_and_the_rule(attack, mode, rule, advice):
    job = digits_job(num_workers=10, byzantine=attack, mode=mode, aggregation=rule, seed=1)
    assert advise_against_attack(job) == advice
    assert bool(list_exposed_workers(job, rule)) == bool(advice)


def test_a_failed_run_blames_the_attack_and_not_the_learning_rate(tmp_path, capsys):
    error = refused(capsys, main.main(arguments(tmp_path, "--byzantine", "1:nan", name="nan")))
    assert "--aggregation median" in error and "--lr" not in error
    train(tmp_path, "--byzantine", "1:nan", "--on_bad_worker", "isolate", name="isolated")
    assert "cannot protect" not in capsys.readouterr().err
    train(tmp_path, "--byzantine", "2:sign_flip", "--mode", "all")
    said = "".join(capsys.readouterr())
    assert "try --aggregation median --byzantine 1:sign_flip" in said and "--lr" not in said


def test_no_recipe_is_advised_that_an_attack_excludes(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr("decentralized.storage.sentences.FAR_APART", 0)
    train(tmp_path)
    assert "--recipe skewed" in capsys.readouterr().out
    train(tmp_path, "--byzantine", "1:noise", "--aggregation", "median", name="attacked")
    assert "--recipe" not in capsys.readouterr().out
