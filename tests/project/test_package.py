"""The project as one package: in a checkout, as a wheel, beside packages of the same names, and by its former names."""

from __future__ import annotations

import importlib
import importlib.util
import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from decentralized.attribution.method import load_method
from decentralized.former_names import LINKED, MOVED, MOVED_APART, TOP_LEVEL, find_present_name, read_table
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.registry import NETWORKS, load
from tests import ROOT
from tests.command import SMALL


def run_python(folder: Path, code: str, *path: Path) -> str:
    """Run a program in a folder, with these folders on its path; returns what it prints."""
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(map(str, path)), "OMP_NUM_THREADS": "1"}
    done = subprocess.run([sys.executable, "-c", code], cwd=folder, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_former_names_are_the_same_modules():
    for former, present in (
        ("utils.registry", "decentralized.utils.registry"),
        ("training.scoring", "decentralized.training.scoring"),
        ("training.pruning", "decentralized.training.scoring.stage1"),
        ("training.protocols.fedavg", "decentralized.training.protocols.server"),
        ("decentralized.training.pruning", "decentralized.training.scoring.stage1"),
        ("workers.fleet", "decentralized.workers.worker_vision"),
        ("utils.influence.trajectory", "decentralized.attribution.trajectory"),
        ("decentralized.utils.influence.targets", "decentralized.attribution.method"),
    ):
        assert importlib.import_module(former) is importlib.import_module(present)


@pytest.mark.parametrize("line", ["old => new", "old->new", "old -> new other", "old +", "old"])
def test_a_mistyped_former_name_is_refused(line, tmp_path):
    (tmp_path / "names.txt").write_text(f"# a -> b\n\na -> b\nc + d e\n{line}\n")
    with pytest.raises(ValueError, match="names.txt, line 5"):
        read_table(tmp_path / "names.txt")


RELEASED = (ROOT / "tests" / "released" / "modules.txt").read_text().split()


def test_every_released_module_is_found():
    for name in RELEASED:
        assert Path(importlib.util.find_spec(find_present_name(name)).origin).is_file(), name


@pytest.mark.slow
def test_every_released_module_is_imported_by_both_of_its_names():
    """But those that run when they are imported, or need Flower or pfl."""
    elsewhere = ("federated.", "benchmarks.peers_flower", "benchmarks.peers_pfl")
    names = [name for name in RELEASED if not name.startswith(elsewhere) and not name.endswith("__main__")]
    code = f"""import importlib, decentralized
for name in {names}:
    try:
        module = importlib.import_module("decentralized." + name)
    except ModuleNotFoundError as error:
        assert not str(error.name).startswith("decentralized"), name  # a package of an application may be missing
        continue
    if name.split(".")[0] in {sorted(TOP_LEVEL - {"main", "main_pruned"})}:
        assert importlib.import_module(name) is module, name"""
    assert run_python(ROOT, code, ROOT) == ""


@pytest.mark.slow
def test_a_benchmark_that_moved_runs_by_its_former_name():
    words = [sys.executable, "-m", "benchmarks.mislabel", "--help"]
    assert "--folds" in subprocess.run(words, cwd=ROOT, check=True, capture_output=True, text=True).stdout


def test_the_former_package_of_pruning_gives_its_modules():
    from decentralized import pruning_grid
    from decentralized.training.scoring import selections
    from decentralized.training.stage2 import cover, prune, reused_runs

    for module in (pruning_grid, selections, cover, prune, reused_runs):
        assert module is sys.modules[module.__name__] and module.__name__.startswith("decentralized.pruning.")


def test_a_module_gives_the_names_that_left_it():
    left = {
        "data.layouts": "Findings divide", "data.pictures": "files_under",
        "data.label_tables": "read_rows_of_files find_stems", "decentralized.data.labelling.label_tables": "has_words",
        "decentralized.data.labelling.folder_layouts": "divide draw_test_samples say_alike TEST_SHARE",
        "data.annotations.annotation_columns": "unpack_label_studio",
        "data.checked.checked_data": "ALIKE FEWEST_OF_NEW_CLASS WHOLE_FLOAT",
        "data.checked.checked_rows": "NO_LABEL is_filled",
        "data.columns.annotated_tables": "Roles name_roles",
        "data.columns.column_file": "ROLES list_named_labels read_role_flags",
        "data.columns.row_parts": "find_split",
        "data.labelling.label_columns": "find_column find_label_columns read_checked_parts read_parts",
        "data.labelling.sample_list": "LABEL_COLUMNS OUTCOMES",
        "data.labelling.table_of_files": "UPLOADED",
        "data.readers.feature_table": "fill_checked_rows find_label leave_out_label_copies",
        "data.readers.pixel_table": "LABELS PIXEL",
        "data.readers.text_files": "is_about OWNER_COLUMNS",
        "decentralized.api.inputs.given_parts": "LABELS",
        "peers.agreement.own_samples": "select_present",
        "peers.private.private_samples": "LABEL_NAMES",
        "data.table": "read_rows describe_columns encode_columns",
        "training.adoption": "bind_states rename_first_tensors", "training.execution": "resolve_rules",
        "training.memory": "free_on", "training.stored_run": "use_stored_defaults", "utils.effects": "TEXT AUDITED",
        "utils.args": "flag POSITIVE is_robust check_together", "utils.formats": "PLAIN_QUOTES JUDGED_BY_ERROR",
        "utils.recorded": "rules_begun", "utils.records": "Run", "visualization.class_plots": "count_classes",
        "visualization.report.rooms": "report_of_walks", "training.comparison": "measure_difference",
        "training.scoring.prune": "prune select_best choose_ratio find_stage2 write_comparison",
        "visualization.grid": "spell_flag", "visualization.paper_columns": "has_effect",
        "decentralized.visualization.reading.run_rows": "list_unpruned_seeds",
        "visualization.runs": "rows_of name_data spell_column",
        "decentralized.attribution.dice": "score_by_dice", "decentralized.attribution.last_layer": "score_with_pydvl",
        "data.dataset_loader": "data_differences", "data.readers.image_folders": "tinyimagenet",
        "data.readers.published": "cifar10 svhn", "training.scoring.stage1": "resolve_command",
        "utils.config": "Config differences may_weigh_owners", "utils.influence": "score Method Options",
        "visualization.plot_utils": "main draw plot_compare plot_folder plot_run plot_seeds",
        "visualization.plots.pruning_plots": "draw_losses",
        "decentralized.pruning.kept_samples": "describe_samples find_tails describe_wrong_labels",
        "decentralized.pruning.cover_places": "place_in_covers measure_influences describe_pool",
        "decentralized.pruning.evidence": "gather_evidence load_harm measure_influences",
        "decentralized.pruning.rules.cover": "reserve_places", "decentralized.pruning.selections": "check_triage",
        "decentralized.pruning.prune": "plan_stage2 train_controls check_stage2",
        "decentralized.pruning.stage2.stage2_run": "train_stage2 find_stage2 describe_selection train_for_equal_steps",
        "decentralized.pruning.cleaned_run": "train_variant", "decentralized.main_pruned": "summarize publish_results",
        "decentralized.pruning.rules.harm": "find_harm",
        "training.scoring.audit": "score_test_samples", "training.scoring.explain": "score_queries average_model",
        "training.scoring.reliability": "find_rough_part list_operators",
        "training.labels.label_check": "LabelCheck PARTS TEST",
        "training.labels.returned.given_back": "give_data_back read_user_rows UserData list_labels",
        "decentralized.check_labels": "clean_labels format_rows", "decentralized.pruning.publishing": "print_doubt",
        "decentralized.pruning.retraining": "select_stage2 draw_random_control train_for_equal_steps",
        "training.labels.pruning_doubts": "LabelDoubts load_doubts judge_labels check_training_labels",
        "decentralized.pruning.removal_reasons": "publish_data explain_removals",
        "peers.pruning.own_choice": "doubt_labels draw_control_ids", "peers.pruning.pruned_training": "prune_job",
        "peers.owner_pruning": "TRAININGS", "peers.agreement.common_columns": "fit_together drop_disputed_codes",
        "decentralized.pruning.stage2.stage2_plan": "TrainingPlan resolve_plans derive_random_control",
        "decentralized.pruning.stage2.stage2_course": "configure_stage2 resolve_course is_trained_alike",
        "decentralized.pruning.stage2.continuation": "resolve_epochs shrink_schedule LEARNED_SHARE",
        "decentralized.pruning.stage2.legacy": "match_counts", "training.labels.record_store": "Run",
        "decentralized.inspections": "advise_shares",
        "decentralized.pruning_grid": "Prunings describe_stage",
        "visualization.experiment_table": "Entry Setting read_settings",
        "visualization.reading.compared_stages": "CONTROLS",
        "decentralized.utils.config.defaults": "models_language choose_recipe needs_sgd choose_table_network",
        "decentralized.utils.config.network_defaults": "GOSSIP_RECIPE choose_fine_tuning",
        "peers.pruning.validation_folds": "Judges choose_judges describe_judges",
        "decentralized.utils.config.augmentation": "choose_photo_augment",
        "decentralized.utils.config.second_network": "list_chosen_settings",
        "decentralized.utils.config.pruning_flags": "IMAGE_DEFAULTS",
        "decentralized.utils.stored.sentences": "describe_verdict describe_audit",
    }  # fmt: skip
    inner = (name.removeprefix("decentralized.") for name in left)
    assert {name if name in MOVED_APART else MOVED[name] for name in inner} == MOVED_APART.keys()
    for former, names in left.items():
        module = importlib.import_module(former)
        assert all(hasattr(module, name) for name in names.split()) and not hasattr(module, "nothing"), former
    assert importlib.import_module("utils.formats").WITHOUT_README == 4


def test_results_of_applications_are_opened_with_the_words_of_a_command(tmp_path):
    words = ["--results_dir", str(tmp_path), "--run_name", "run"]
    (tmp_path / "another").mkdir()
    with importlib.import_module("training.results_folder").open_results(parse(Config, words, ""), words, "toy") as got:
        assert got[1] == tmp_path / "run" / "toy"


def test_the_former_reader_of_a_stage_reads_it(finished_run):
    run = importlib.import_module("utils.records").Run(finished_run / "stage1")
    assert run.metrics[-1]["round"] == run.summary["rounds"] and run.has("labels.npz") and len(run.labels[1]) == 10
    assert len(run.partition) == run.topology["num_workers"] == run.config["config"]["num_workers"]


def test_modules_are_reloaded_by_either_name():
    """On which %autoreload relies."""
    for name in "utils.errors", "decentralized.utils.errors":
        module = importlib.import_module(name)
        before = vars(module).copy()
        try:
            assert importlib.reload(module) is module and module.__spec__.name == "decentralized.utils.errors"
            assert module.UsageError is not before["UsageError"]
        finally:
            vars(module).update(before)


def test_registries_take_former_names():
    """A program may have registered 'networks.mlp:mlp'."""
    for place in "networks.mlp:mlp", "decentralized.networks.mlp:mlp":
        assert load({"mine": place}, "mine", "network") is load(NETWORKS, "mlp", "network")
    for module, method in ("cascade", "cascade"), ("dice", "dice"), ("delete", "delete"), ("last_layer", "if"):
        assert load({"mine": f"utils.influence.{module}:METHOD"}, "mine", "method") is load_method(method)


def test_type_checkers_and_editors_see_all_modules():
    """By links, since the packages lie beside decentralized/ and not in it. A missing one would make mypy see Any."""
    links = {path.name: path.resolve() for path in (ROOT / "decentralized").iterdir() if path.is_symlink()}
    packages = {path.parent.name for path in ROOT.glob("*/__init__.py")} - {"decentralized", "tests"}
    assert links == {name: ROOT.resolve() / name for name in (*packages, "main.py", "main_pruned.py")}
    assert LINKED == {f"decentralized.{name.removesuffix('.py')}" for name in links}


@pytest.fixture
def program(tmp_path):
    """A folder with a network that needs the program's own package `utils`."""
    (tmp_path / "utils").mkdir()
    (tmp_path / "utils" / "__init__.py").touch()
    (tmp_path / "utils" / "sizes.py").write_text("WIDTH = 7\n")
    (tmp_path / "net.py").write_text(
        "from torch import nn\nfrom utils.sizes import WIDTH\n\n\ndef build(outputs, shape):\n"
        "    return nn.Sequential(nn.Flatten(), nn.Linear(64, WIDTH), nn.Tanh(), nn.Linear(WIDTH, outputs))\n"
    )
    return tmp_path


TRAIN = f"main({[*SMALL, '--epochs', '1', '--model', 'net.py:build', '--overwrite']!r})"


@pytest.mark.slow
def test_a_network_has_its_own_package_of_the_same_name(program):
    """Whether the program imports it before the project or after it."""
    code = f"from decentralized.main import main\nassert {TRAIN} == 0\nfrom utils.sizes import WIDTH\nprint(WIDTH)"
    assert run_python(program, code, ROOT).splitlines()[-1] == "7"
    code = f"import utils.sizes\nfrom decentralized.main import main\nassert {TRAIN} == 0"
    assert "test accuracy" in run_python(program, code, program, ROOT)


@pytest.fixture(scope="module")
def checkout(tmp_path_factory) -> Path:
    """Copy the checkout as git writes it without symbolic links: each link is a text file."""
    copy = tmp_path_factory.mktemp("copy") / "checkout"
    ignored = shutil.ignore_patterns(".*", "results", "datasets", "released", "build", "*.egg-info")
    shutil.copytree(ROOT, copy, symlinks=True, ignore=ignored)
    for link in filter(Path.is_symlink, list((copy / "decentralized").iterdir())):
        target = os.readlink(link)
        link.unlink()
        link.write_text(target)
    return copy


PRUNE = f"from decentralized.main import main\nassert main({[*SMALL, '--pruning_algorithm', 'if']!r}) == 0"


@pytest.mark.slow
def test_a_checkout_without_links_prunes_beside_scripts_of_the_user(checkout):
    (checkout / "check_labels.py").write_text("raise SystemExit('not the module of the package')")
    assert "random pruning" in run_python(checkout, PRUNE)


@pytest.fixture(scope="module")
def installed(tmp_path_factory, checkout) -> Path:
    """A folder with what a wheel of this checkout holds."""
    folder = tmp_path_factory.mktemp("wheel")
    words = [sys.executable, "-m", "pip", "wheel", str(checkout), "--no-deps", "--quiet", "--wheel-dir", str(folder)]
    subprocess.run(words, check=True, capture_output=True)
    [wheel] = folder.glob("*.whl")
    with zipfile.ZipFile(wheel) as file:
        file.extractall(folder / "site")
    return folder / "site"


@pytest.mark.slow
def test_a_wheel_holds_the_package_and_nothing_else(installed):
    assert [p.name for p in installed.iterdir() if not p.name.endswith(".dist-info")] == ["decentralized"]
    parts = {p.name for p in (installed / "decentralized").iterdir()}
    assert {"main.py", "main_pruned.py", "utils", "training"} <= parts
    assert not {"benchmarks", "tests", "federated", "examples"} & parts


@pytest.mark.slow
def test_an_installation_works_as_a_checkout_does(installed, program):
    former = "import decentralized.commands\nfrom main import main\nfrom training.build import build\n"
    module = run_python(installed.parent, f"{former}print(build.__module__)", installed)
    assert module == "decentralized.training.setup.build\n"
    code = f"from decentralized.commands import train\nfrom decentralized.main import main\nassert {TRAIN} == 0"
    printed = run_python(program, f"{code}\n{PRUNE}", installed)
    assert "test accuracy" in printed and "random pruning" in printed


@pytest.mark.slow
def test_an_installation_has_the_data_that_come_with_the_project(installed, tmp_path):
    code = "from decentralized.data.dataset_loader import load_dataset\n"
    code += f"print(len(load_dataset('air', cache_dir={str(tmp_path)!r}).owners.names))"
    assert run_python(tmp_path, code, installed) == "70\n"
    assert (installed / "decentralized" / "data" / "air" / "SOURCE.md").is_file()
