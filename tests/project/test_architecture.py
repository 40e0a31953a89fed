"""The plan of the house, held by a test: imports flow one way, nothing unpickles."""

from __future__ import annotations

import ast
import configparser
import gc
import re
import tomllib
from collections import Counter
from functools import cache
from pathlib import Path

import pytest

from decentralized.storage.folder_reader import RunFolder
from decentralized.utils.registry import OWN_SELECTION, list_selections
from tests import ROOT

# From the bottom up. A folder imports only itself and folders that come before it.
FOLDERS = """
    utils utils/process storage utils/config
    data/tasks data/core data/labelling data/readers data
    communication attribution networks/architectures networks workers/engines workers workers/parallel
    training/core training/prediction training/protocols training/setup training/storage
    training/measuring training scoring
    visualization/drawing visualization/reading visualization/plots visualization/report visualization
    labels labels/returned
    pruning/rules pruning/choosing pruning/stage2 pruning/outputs pruning pruning/jobs experiments decentralized/arrays
    extras/tables/files extras/annotations extras/annotations/exports extras/tables/roles extras/tables/columns
    extras/tables extras/file_tables extras/image_collections extras/hub extras/texts extras/audio extras/time_series
    extras/corrections extras/checked extras/simple_models extras/personal extras/checked/refit extras/judge
    extras/clusters extras/prediction extras extras/export
    valuation homogeneous/report homogeneous ledger/signing ledger/checking ledger/payment ledger
    federated federated/app
    peers/links peers/exchange peers/agreement peers/learning peers/private peers/pruning peers
    decentralized/api/inputs decentralized/api/modules decentralized/api
    decentralized
    benchmarks benchmarks/learning benchmarks/scores benchmarks/speed benchmarks/device benchmarks/simulators
    benchmarks/applications benchmarks/labels benchmarks/pruning
""".split()
FIRST_EXTRA = next(folder for folder in FOLDERS if folder.startswith("extras"))
PACKAGES = {folder.split("/")[0] for folder in FOLDERS}
SEES_ONLY = {  # packages that see less than all that is below them
    "communication": ("utils/", "storage/"),
    "attribution": ("utils/", "storage/", "communication/"),
    "networks": ("utils/", "storage/"),
    "visualization": ("utils/", "storage/"),
}
APPLICATIONS = ("valuation", "homogeneous", "ledger", "federated", "peers")  # they do not import each other
LAYER_OF_FILE = {  # files that lie where readers look for them, and count as part of another folder
    "main.py": "decentralized", "main_pruned.py": "decentralized", "utils/args.py": "utils/config",
    "utils/influence.py": "attribution", "visualization/plot_utils.py": "visualization/plots",
    "pruning/choosing/kept_samples.py": "pruning/stage2", "pruning/choosing/ratio_choice.py": "pruning/stage2",
    "peers/upgrade.py": "peers/links", "peers/owner_state.py": "peers/exchange",  # the steps of a team ask them
    "training/grid.py": "experiments", "data/index.py": "extras", "data/resize.py": "extras",  # documented commands
    "training/predict.py": "extras", "training/export.py": "extras/export", "training/job.py": "extras",
    "extras/sample_length.py": "extras/tables", "extras/fitting_length.py": "extras/tables",  # of texts and audio
    "decentralized/module_finder.py": "utils",  # python -m needs it before any package
}  # fmt: skip
# Of these names the folder says which file is meant.
MAY_REPEAT = {"__init__", "__main__", "args", "commands", "demo", "server", "plots", "page", "influence", "upgrade"}

FILES = sorted(path for package in PACKAGES for path in (ROOT / package).rglob("*.py") if not path.is_symlink())
FILES += [ROOT / "main.py", ROOT / "main_pruned.py"]


@cache
def tree_of(path: Path) -> ast.Module:
    """Parse a file, once for all tests."""
    return ast.parse(path.read_text(), str(path))


@pytest.fixture(scope="module", autouse=True)
def parse_all_files():
    gc.disable()  # a million nodes that all stay: collecting would take longer than parsing
    for path in FILES:
        tree_of(path)
    gc.freeze()
    gc.enable()


@cache
def nodes_of(tree: ast.AST) -> list[ast.AST]:
    """List all nodes of a file, once for all tests."""
    return list(ast.walk(tree))


def module_of(path: Path) -> str:
    """The dotted name of a file."""
    parts = path.relative_to(ROOT).with_suffix("").parts
    parts = parts[1:] if parts[0] == "decentralized" else parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts) or "decentralized"


REGISTRY = ROOT / "utils" / "registry.py"
MODULES = {module_of(path): path.relative_to(ROOT) for path in FILES}


def for_types_only(tree: ast.AST) -> set[ast.AST]:
    """The nodes under ``if TYPE_CHECKING``: they never run."""
    blocks = [n for n in nodes_of(tree) if isinstance(n, ast.If) and getattr(n.test, "id", "") == "TYPE_CHECKING"]
    return {inner for block in blocks for statement in block.body for inner in ast.walk(statement)}


@cache
def imports(path: Path, at_start: bool = False, types: bool = False) -> set[str]:
    """The project's modules that a file imports; ``at_start``: when it is loaded, not in its functions.
    Lazy registries, which name modules in strings, count as imports in functions.
    ``types``: what is imported for types alone counts too."""
    if path == REGISTRY:  # names modules of all packages for the command line, and imports none
        return {"utils.errors"}
    tree, found = tree_of(path), set()
    skipped = set() if types else for_types_only(tree)
    if path.stem == "plot_utils":  # its main only starts the command
        skipped |= set(ast.walk(tree.body[-2]))
    if at_start:
        functions = [n for n in nodes_of(tree) if isinstance(n, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda)]
        skipped |= {inner for function in functions for inner in ast.walk(function)}
    for node in nodes_of(tree):
        if node in skipped:
            continue
        if isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{path}: a relative import"
            names = {f"{node.module}.{alias.name}" for alias in node.names}
            found |= names
            if not all(name.removeprefix("decentralized.") in MODULES for name in names):  # not only submodules
                found.add(node.module)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and not at_start:
            module = node.value.partition(":")[0].removeprefix("decentralized.")  # registries say 'module:name'
            if module in MODULES and "." in module:
                found.add(module)
    found = {name.removeprefix("decentralized.") for name in found - {"decentralized"}}
    return {name for name in found if name.split(".")[0] in (*PACKAGES, *MODULES, "tests")}


def may_import(user: Path, used: Path) -> bool:
    """Return whether one file may import another, by their paths in the repository."""
    user, used = (Path(LAYER_OF_FILE.get(path.as_posix(), path.parent), path.name) for path in (user, used))
    package, other = user.parts[0], used.parts[0]
    if package != other and package in APPLICATIONS and other in APPLICATIONS:
        return False
    if package != other and not used.as_posix().startswith(SEES_ONLY.get(package, "")):
        return False
    return FOLDERS.index(used.parent.as_posix()) <= FOLDERS.index(user.parent.as_posix())


def list_late_extras(path: Path) -> set[str]:
    """List the extras that a file of the core imports in its functions alone, so that it loads without them."""
    user = path.relative_to(ROOT)
    if FOLDERS.index(LAYER_OF_FILE.get(user.as_posix(), user.parent.as_posix())) >= FOLDERS.index(FIRST_EXTRA):
        return set()
    extras = {name for name in imports(path) if name.startswith("extras.")}
    return extras - imports(path, at_start=True, types=True) if extras else extras


def test_imports_flow_one_way():
    """Also for types, and in functions, where the core may import an extra. Nothing sees the tests."""
    wrong = []
    for path in FILES:
        if path == ROOT / "decentralized" / "__init__.py":  # runs before every other file
            continue
        user = path.relative_to(ROOT)
        for name in sorted(imports(path, types=True) - list_late_extras(path)):
            if name.startswith("tests") or (name in MODULES and not may_import(user, MODULES[name])):
                wrong.append(f"{user} imports {name}")
    assert not wrong, "\n".join(wrong)


def test_selections_see_no_run():
    seen = {name.split(".")[0] for path in ROOT.glob("pruning/rules/*.py") for name in imports(path, types=True)}
    assert not seen & {"training", "scoring", "labels", "workers"}


def test_folders_say_what_belongs_there():
    counted = [path for path in MODULES.values() if path.stem != "__init__" and path.as_posix() not in LAYER_OF_FILE]
    assert {path.parent.as_posix() for path in counted} == set(FOLDERS)
    assert all(ast.get_docstring(tree_of(ROOT / folder / "__init__.py")) for folder in set(FOLDERS) - {"federated/app"})


@pytest.mark.parametrize("folder", ["labels", "experiments", *(name for name in FOLDERS if name.startswith("pruning"))])
def test_the_map_of_a_folder_names_its_files(folder):
    named = re.findall(r"(?<![\w/])\w+\.py", ast.get_docstring(tree_of(ROOT / folder / "__init__.py")))
    if folder == "pruning/rules":  # the registry is the map of the selections
        entries = [OWN_SELECTION, *list_selections().values()]
        named += [f"{entry.function.partition(':')[0].rpartition('.')[2]}.py" for entry in entries]
    assert {"__init__.py", *named} == {path.name for path in (ROOT / folder).glob("*.py")}


def test_a_name_means_one_file():
    stems = Counter(path.stem for path in FILES if not path.is_relative_to(ROOT / "benchmarks"))
    assert not {stem for stem, count in stems.items() if count > 1} - MAY_REPEAT


def test_the_code_has_one_behaviour():
    """Older files are upgraded where they are opened (docs/development/formats.md)."""
    paths = [path for package in PACKAGES for path in (ROOT / package).rglob("*") if path.suffix in (".py", ".txt")]
    names = [path.relative_to(ROOT).as_posix() for path in paths]
    assert not [name for name in names if re.search(r"/(legacy\.py|former)", name)]
    assert not [path.relative_to(ROOT) for path in FILES if "rules.has_" in path.read_text()]


def test_tests_lie_in_the_folders_of_their_subjects():
    folders = {path.parent.relative_to(ROOT / "tests").as_posix() for path in ROOT.glob("tests/**/test_*.py")}
    assert folders - set(FOLDERS) == {"api", "gpu", "project"}


def test_the_settings_name_the_folders_and_files_that_are_there():
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]
    packages = [name for name, path in MODULES.items() if path.stem == "__init__"]
    shipped = {name for name in packages if not name.startswith(("benchmarks", "federated"))}
    assert {name.removeprefix("decentralized.") for name in settings["setuptools"]["packages"]} == shipped


def test_mypy_checks_the_source_and_exempts_only_files_that_exist():
    settings = configparser.ConfigParser()
    settings.read(ROOT / "mypy.ini")
    assert {"decentralized", "requirements/install.py", "docs/tools"} <= set(settings["mypy"]["files"].split(", "))
    for line in settings["mypy"]["exclude"].splitlines()[1:-1]:
        assert (ROOT / f"{line.removeprefix('| ')}.py").is_file()


def test_no_cycles():
    """Not inside functions or for types either: a reader follows those too. Only an extra leads back to the core."""
    graph = {}
    for path in FILES:
        name = module_of(path)
        graph[name] = {n for n in imports(path, types=True) if n in MODULES} - {name} - list_late_extras(path)
    done: set[str] = set()

    def visit(name: str, trail: tuple[str, ...]) -> None:
        assert name not in trail, " -> ".join((*trail[trail.index(name) :], name))
        if name not in done:
            for other in sorted(graph[name]):
                visit(other, (*trail, name))
            done.add(name)

    for name in graph:
        visit(name, ())


@pytest.mark.parametrize(
    "module", ["main", "main_pruned", "check_labels", "pruning.jobs.scoring_only", "pruning.jobs.publishing"]
)
def test_the_scripts_import_only_drawing_grids_and_extras_late(module):
    path = ROOT / MODULES[module]
    late = imports(path) - imports(path, at_start=True)
    allowed = ("visualization.", "experiments.", "extras.")
    assert not [name for name in late if not name.startswith(allowed)]


def test_files_have_a_docstring():
    wrong = [str(p.relative_to(ROOT)) for p in FILES if tree_of(p).body and not ast.get_docstring(tree_of(p))]
    assert not wrong, f"say what these files are for: {', '.join(wrong)}"


def test_no_drawer():
    names = {p.relative_to(ROOT).as_posix() for p in FILES}
    assert not [
        n for n in names if Path(n).stem in ("utils", "misc", "helpers", "common") and not n.startswith("benchmarks/")
    ]


UNPICKLING = {"pickle", "cPickle", "dill", "cloudpickle", "shelve", "marshal"}


def find_unpickling(tree: ast.AST) -> list[str]:
    """List what a file imports or calls that would run code from a file, as 'line: call'."""
    found = []
    for node in nodes_of(tree):
        if isinstance(node, ast.Import | ast.ImportFrom):
            names = {alias.name for alias in node.names} | {getattr(node, "module", None) or ""}
            found += [f"{node.lineno}: import {name}" for name in UNPICKLING & names]
        if not isinstance(node, ast.Call):
            continue
        called = ast.unparse(node.func)
        given = {k.arg: ast.unparse(k.value) for k in node.keywords}
        loads_weights = called in ("torch.load", "torch.hub.load_state_dict_from_url", "load_state_dict_from_url")
        loads_arrays = called.split(".")[-1] in ("load", "read_array") and called.split(".")[0] in ("np", "numpy")
        if (
            (loads_weights and given.get("weights_only") != "True")
            or (loads_arrays and given.get("allow_pickle") != "False")
            or called in ("joblib.load", "pandas.read_pickle", "torch.hub.load", "eval", "exec", "os.system")
            or (called.startswith("subprocess.") and given.get("shell", "False") != "False")
        ):
            found.append(f"{node.lineno}: {called}")
    return found


def test_nothing_unpickles():
    wrong = [f"{path.relative_to(ROOT)}:{found}" for path in FILES for found in find_unpickling(tree_of(path))]
    assert not wrong, "\n".join(wrong)


def find_default_encodings(tree: ast.AST) -> list[int]:
    """List the lines that read or write text in the encoding of the system, which on Windows is not UTF-8."""
    calls = [n for n in nodes_of(tree) if isinstance(n, ast.Call) and "encoding" not in {k.arg for k in n.keywords}]
    named = [(node, ast.unparse(node.func)) for node in calls]
    return [
        node.lineno
        for node, called in named
        if called.split(".")[-1] in ("read_text", "write_text")
        or (called == "open" and "b" not in ast.unparse(node.args[1]))
    ]


def test_text_files_say_their_encoding():
    portable = [path for path in FILES if module_of(path).split(".")[0] not in ("benchmarks", "federated")]
    wrong = [f"{path.relative_to(ROOT)}:{line}" for path in portable for line in find_default_encodings(tree_of(path))]
    assert not wrong, "\n".join(wrong)


KNOW_ENGINES = {
    "workers/engines/engine.py", "workers/tuning.py", "utils/config/run_flags.py", "utils/config/from_record.py",
}  # fmt: skip


def engine_names(tree: ast.AST) -> list[int]:
    """Lines that compare something with the name of an engine, or look one up by it."""
    names = {"threads", "loop", "vmap", "graph"}

    def named(node: ast.AST) -> bool:
        parts = node.elts if isinstance(node, ast.Tuple | ast.List | ast.Set) else [node]
        return any(isinstance(part, ast.Constant) and part.value in names for part in parts) or (
            isinstance(node, ast.Attribute) and ast.unparse(node).endswith("engine.name")
        )

    compared = [n for n in nodes_of(tree) if isinstance(n, ast.Compare) and any(map(named, [n.left, *n.comparators]))]
    looked_up = [n for n in nodes_of(tree) if isinstance(n, ast.Subscript) and named(n.slice)]
    return [node.lineno for node in compared + looked_up]


def test_one_file_knows_how_engines_work():
    asked = [p for p in FILES if not p.is_relative_to(ROOT / "benchmarks")]
    asked = [p for p in asked if p.relative_to(ROOT).as_posix() not in KNOW_ENGINES]  # the rule, and the command line
    wrong = [f"{path.relative_to(ROOT)}:{line}" for path in asked for line in engine_names(tree_of(path))]
    assert not wrong, "ask the engine for what is needed (batched, recorded, ...):\n" + "\n".join(wrong)


def test_no_file_branches_on_the_name_of_a_selection():
    def has_name(comparison):
        return any(isinstance(node, ast.Constant) and node.value in list_selections() for node in ast.walk(comparison))

    wrong = [
        f"{path.relative_to(ROOT)}:{node.lineno}"
        for path in FILES if not path.is_relative_to(ROOT / "benchmarks")
        for node in nodes_of(tree_of(path))
        if isinstance(node, ast.Compare) and "selection" in ast.unparse(node) and has_name(node)
    ]  # fmt: skip
    assert not wrong, "ask its line of the registry:\n" + "\n".join(wrong)


def test_one_file_knows_the_names_of_a_runs_files():
    """But for the table of figures, whose entries name the files that they need."""
    names = {entry.name.name for entry in vars(RunFolder).values() if isinstance(getattr(entry, "name", None), Path)}
    names = {name for name in names if "." in name}
    allowed = ("storage/folder_reader.py", "extras/hub/hub_files.py", "visualization/plots/figures.py", "benchmarks/")
    wrong = [
        f"{path.relative_to(ROOT)}:{node.lineno}"
        for path in FILES if not path.relative_to(ROOT).as_posix().startswith(allowed)
        for node in nodes_of(tree_of(path))
        if isinstance(node, ast.Constant) and " " not in str(node.value) and str(node.value).split("/")[-1] in names
    ]  # fmt: skip
    assert "config.json" in names and not wrong, "ask RunFolder:\n" + "\n".join(wrong)


def test_one_file_writes_tensors():
    writers = [path for path in FILES if re.search(r"save_file|safetensors.torch import save", path.read_text())]
    assert writers == [ROOT / "storage" / "tensor_files.py"]


def test_the_fixed_file_names_are_there():
    for name in """
        main.py main_pruned.py requirements.txt workers/worker_vision.py networks/__init__.py training/trainer.py
        data/dataset_loader.py visualization/plot_utils.py utils/args.py utils/scheduler.py utils/random.py
        utils/dirichlet.py utils/early_stopping.py utils/influence.py
    """.split():
        assert (ROOT / name).is_file(), name


# ---- the test itself can fail -----------------------------------------------------------------------------


@pytest.mark.parametrize("user, used, is_allowed", [
    ("training/trainer.py", "workers/worker_vision.py", True),
    ("workers/worker_vision.py", "training/trainer.py", False),
    ("data/core/arrays.py", "data/dataset_loader.py", False), ("visualization/runs.py", "data/cache.py", False),
    ("ledger/demo.py", "valuation/study.py", False), ("scoring/stage1.py", "extras/explain.py", False),
])  # fmt: skip
def test_wrong_directions_are_found(user, used, is_allowed):
    assert may_import(Path(user), Path(used)) == is_allowed


def test_only_the_core_has_late_extras():
    assert "extras.tables.columns.encoding" in list_late_extras(ROOT / "data/dataset_loader.py")
    assert not list_late_extras(ROOT / "extras/tables/table_defaults.py")  # it keeps to the order of the folders


def test_comparisons_of_engines_are_found():
    lines = ["engine.name == 'vmap'", "name in ('loop', 'x')", "CHUNKS[self.engine.name]", "'a' != job.engine.name"]
    for line in lines:
        assert engine_names(ast.parse(line)) == [1], line
    assert not engine_names(ast.parse('Engine(model, engine.name)\nengine.batched\nmode == "ring"'))


def test_unpickling_and_default_encodings_are_found():
    lines = ["import pickle", "from dill import load", "torch.load(path)", "np.load(path, allow_pickle=True)",
             "eval(text)", "subprocess.run(words, shell=True)"]  # fmt: skip
    for line in lines:
        assert len(find_unpickling(ast.parse(line))) == 1, line
    assert not find_unpickling(ast.parse("torch.load(path, weights_only=True)\nnp.load(path, allow_pickle=False)"))
    assert find_default_encodings(ast.parse("path.read_text()\nopen(path, 'w')\nopen(path, 'wb')")) == [1, 2]


def test_imports_are_found(tmp_path):
    path = tmp_path / "x.py"
    path.write_text(
        "import decentralized.utils.files\nfrom decentralized.training import grid\n"
        "if TYPE_CHECKING:\n    import data\n"
        "def f():\n    from workers.worker_vision import Fleet\nLAZY = {'a': 'training.protocols.gossip:Gossip'}\n"
    )
    assert imports(path) >= {"utils.files", "training.grid", "workers.worker_vision", "training.protocols.gossip"}
    assert imports(path, at_start=True) == {"utils.files", "training.grid"}
    assert "data" in imports(path, at_start=True, types=True)
