"""The budget across runs, and what happens to a private run after kills and restores."""

import json
import shutil

import pytest

from decentralized.peers.__main__ import main
from decentralized.peers.exchange.journal import Journal
from decentralized.peers.exchange.post import TRAIN
from decentralized.peers.links.owner_keys import make_key
from decentralized.peers.private import private_pool
from decentralized.peers.private.budget import BudgetFile, Expense
from decentralized.peers.private_run import derive_coin_secret
from decentralized.utils.errors import UsageError
from tests.command import refused
from tests.peers.private.private_teams import OWNER, make_table_team, make_visits
from tests.peers.teams import Killed

pytestmark = pytest.mark.usefixtures("short_runs")
SUMS = 6  # two for the scaling, three rounds and the test


@pytest.fixture
def budget_file(tmp_path, capsys):
    assert main(["key", "bonn", "--out", str(tmp_path)]) == 0
    capsys.readouterr()
    return BudgetFile(tmp_path / "bonn.key")


def make_expense(team="a", epsilon=3.0):
    return Expense(team * 64, "nonce", ["bonn", "graz"], epsilon)


# ---- the file -------------------------------------------------------------------------------------------------------


def test_the_first_run_sets_the_limit_unless_the_owner_has(budget_file, capsys):
    budget_file.record_sum(make_expense("a"), 0, b"words")
    with pytest.raises(UsageError, match=r"from 3 to 4.47, above your limit of 3. .* --limit 4.47$"):
        budget_file.check_run(make_expense("b"), finished_sums=0)
    assert main(["budget", str(budget_file.key_path), "--limit", "4.47"]) == 0
    budget_file.record_sum(make_expense("b"), 0, b"words")
    assert main(["budget", str(budget_file.key_path)]) == 0
    assert "epsilon 4.47 is spent in 2 runs; the limit is 4.47" in capsys.readouterr().out


def test_two_runs_at_once_cannot_both_take_the_rest(budget_file):
    budget_file.set_limit(3)
    for team in "ab":
        budget_file.check_run(make_expense(team), finished_sums=0)
    budget_file.record_sum(make_expense("a"), 0, b"words")
    with pytest.raises(UsageError, match="above your limit"):
        budget_file.record_sum(make_expense("b"), 0, b"words")


def test_a_lower_limit_lets_a_charged_run_continue(budget_file):
    budget_file.record_sum(make_expense(), 0, b"words")
    budget_file.set_limit(0)
    budget_file.record_sum(make_expense(), 1, b"more words")
    assert budget_file.read().spent == pytest.approx(3)


def test_the_budget_is_carried_to_a_new_key(budget_file, tmp_path):
    budget_file.record_sum(make_expense("a"), 0, b"words")
    make_key("bonn", None, tmp_path / "new")
    new_file = BudgetFile(tmp_path / "new" / "bonn.key")
    for _ in range(2):
        assert main(["budget", str(new_file.key_path), "--carry_from", str(budget_file.path)]) == 0
    assert new_file.read() == budget_file.read() and len(new_file.read().runs) == 1

    budget_file.key_path.unlink()  # a new key of the same name in the same folder keeps it too
    assert main(["key", "bonn", "--out", str(tmp_path)]) == 0
    assert budget_file.read().spent == pytest.approx(3)


def test_a_key_that_was_copied_without_its_budget_is_refused(budget_file, tmp_path):
    (tmp_path / "usb").mkdir()
    copy = BudgetFile(shutil.copy(budget_file.key_path, tmp_path / "usb" / "bonn.key"))
    assert main(["key", "bonn", "--out", str(tmp_path / "usb")]) == 0  # which keeps the key, and writes its card
    with pytest.raises(UsageError, match="is missing, so it is not known"):
        copy.check_run(make_expense(), finished_sums=0)
    copy.set_limit(3)
    copy.check_run(make_expense(), finished_sums=0)


def test_a_team_file_cannot_set_a_limit_that_protects_little(budget_file):
    with pytest.raises(UsageError, match="must allow it yourself"):
        budget_file.check_run(make_expense(epsilon=50), finished_sums=0)


def test_a_link_to_the_key_has_the_same_budget(budget_file, tmp_path):
    (tmp_path / "other.key").symlink_to(budget_file.key_path)
    assert BudgetFile(tmp_path / "other.key").path == budget_file.path.resolve()


@pytest.mark.parametrize(
    "damage",
    [
        lambda record: "",
        lambda record: json.dumps(record)[:-9],
        lambda record: json.dumps({**record, "runs": None}),
        lambda record: json.dumps({**record, "limit": None}),
        lambda record: json.dumps({**record, "runs": [{**record["runs"][0], "epsilon": -1}]}),
    ],
)
def test_a_damaged_budget_is_refused_and_kept(budget_file, capsys, damage):
    budget_file.record_sum(make_expense(), 0, b"words")
    text = damage(json.loads(budget_file.path.read_text()))
    budget_file.path.write_text(text)
    assert "damaged" in refused(capsys, main(["budget", str(budget_file.key_path), "--limit", "9"]))
    assert budget_file.path.read_text() == text


@pytest.mark.parametrize("flags", [["--limit", "nan"], ["--limit", "-1"], ["--carry_from", "nowhere.budget"]])
def test_bad_flags_are_refused(budget_file, capsys, flags):
    assert flags[0] in refused(capsys, main(["budget", str(budget_file.key_path), *flags]))


# ---- whole teams ----------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_run_beyond_the_limit_sends_nothing_and_a_check_spends_nothing(tmp_path):
    team = make_table_team(tmp_path)
    team.finish(is_trained=False)
    assert not any(budget.read().runs for budget in team.budgets)
    assert all(place.phase != TRAIN for _, place, _ in team.sent)
    team.finish()
    team.finish()  # a finished run costs nothing more
    assert [len(budget.read().runs) for budget in team.budgets] == [1, 1, 1]

    team.make_next_run()
    assert all("above your limit" in str(error) for error in team.run())
    assert not team.sent


def test_each_run_has_its_own_secret_coins(tmp_path):
    keys = [make_key(name, None, tmp_path) for name in ("bonn", "graz")]
    assert len({derive_coin_secret(key, nonce) for key in keys for nonce in ("first", "second", "first")}) == 4


@pytest.mark.slow
def test_the_same_team_file_in_new_folders_is_charged_again(tmp_path):
    team = make_table_team(tmp_path)
    team.finish()
    team.begin_anew()
    assert all("in another folder, and a second one would exceed" in str(error) for error in team.run())


@pytest.mark.slow
def test_no_kill_sends_a_place_with_two_values(tmp_path, monkeypatch):
    """Graz is killed once at each moment of each exchange, from the drawing of the noise to the journal."""
    killed = set()

    def kill_once(k, *moment):
        if k == 1 and moment not in killed:
            killed.add(moment)
            raise Killed

    def kill_after(owner, name):
        function = getattr(owner, name)

        def wrapper(*arguments):
            result = function(*arguments)
            kill_once(OWNER.number, name, Journal(team.runs[1].path / "journal").position)
            return result

        monkeypatch.setattr(owner, name, wrapper)

    team = make_table_team(tmp_path)
    kill_after(private_pool, "add_secret_noise")
    kill_after(Journal, "fix_contribution")
    kill_after(BudgetFile, "record_sum")
    team.finish(watch=kill_once)

    assert len([moment for moment in killed if moment[0] == "record_sum"]) == SUMS and len(killed) > 6 * SUMS
    assert {len(messages) for messages in team.sent.values()} == {1}
    assert len(team.read_models()) == 1
    assert [run.sums for run in team.budgets[1].read().runs] == [SUMS]


@pytest.mark.slow
@pytest.mark.parametrize("restored_after", [2, 4])
def test_a_folder_from_a_backup_sends_no_sum_again(tmp_path, restored_after):
    """The backup is made after the second sum. Graz then sends its part of the third sum, or gets further."""
    team = make_table_team(tmp_path)
    folder, backup = team.runs[1].path, tmp_path / "backup"

    def back_up_and_restore(k, moment, place):
        if (k, moment, place.phase, place.step) == (1, "written", TRAIN, 1):
            shutil.copytree(folder, backup, ignore=shutil.ignore_patterns(".lock"))
        if (k, moment, place.phase, place.step) == (1, "before", TRAIN, restored_after):
            shutil.rmtree(folder)
            shutil.copytree(backup, folder)
            raise Killed

    errors = team.run(watch=back_up_and_restore)
    assert "as after a restore from a backup" in str(errors[1])
    assert {len(messages) for messages in team.sent.values()} == {1}
    assert team.budgets[1].read().spent == pytest.approx(3)  # a run that is given up counts


@pytest.mark.slow
def test_data_cannot_change_once_the_first_sum_is_stored(tmp_path, monkeypatch):
    team = make_table_team(tmp_path)
    record_sum = BudgetFile.record_sum

    def change_data_and_die(budget_file, *arguments):
        if OWNER.number == 1:
            team.write(1, make_visits(1)[30:])
            raise Killed
        record_sum(budget_file, *arguments)

    monkeypatch.setattr(BudgetFile, "record_sum", change_data_and_die)
    assert "have changed since this run began" in str(team.run()[1])


@pytest.mark.slow
def test_a_begun_run_needs_its_budget_file_and_its_data(tmp_path):
    team = make_table_team(tmp_path)
    team.finish()
    team.write(0, make_visits(0)[3:])
    team.budgets[1].path.unlink()
    team.budgets[1].begin()
    changed, without_budget = team.run(owners=[0, 1])
    assert "have changed since this run began" in str(changed)
    assert "does not list this run" in str(without_budget)
