"""The table of figures: a new plot is one entry, and none that was drawn is missing in a report."""

from __future__ import annotations

from matplotlib.figure import Figure

from decentralized.storage.run_files import read_json, write_json
from decentralized.visualization.drawing.style import save
from decentralized.visualization.plots import figures
from decentralized.visualization.plots.figures import FIGURES, Plot, plot_folder, plot_run
from decentralized.visualization.plots.training_plots import draw_run_topology
from decentralized.visualization.reading.run_records import Records
from decentralized.visualization.report import write_report


def draw_gap(run):
    """Draw how much larger the validation loss is than the training loss."""
    lines = [line for line in run.lines if line.get("train_loss") is not None]
    figure = Figure()
    figure.subplots().plot([line["epoch"] for line in lines], [line["val_loss"] - line["train_loss"] for line in lines])
    return figure


def draw_note(run, path):
    """Draw a figure for each record of a kind."""
    figure = Figure()
    figure.text(0, 0.5, path.read_text())
    return figure


def test_a_new_plot_takes_a_function_and_an_entry(finished_run, copy_run, monkeypatch):
    folder = copy_run(finished_run)
    (folder / "note_first.txt").write_text("one")
    (folder / "note_second.txt").write_text("two")
    entries = {
        "gap": Plot("Training", "Validation loss minus training loss", ("metrics.jsonl",), draw_gap),
        "note_*": Plot("Notes", "What was noted: {}", ("note_*.txt",), draw_note, of="run"),
        "absent": Plot("Notes", "Nothing", ("absent.json",), draw_gap),
        "empty": Plot("Notes", "Nothing", ("metrics.jsonl",), lambda run: None),
    }
    monkeypatch.setattr(figures, "FIGURES", entries)  # alone: the others take seconds to draw
    assert plot_run(folder / "stage1") == [folder / "stage1" / "plots" / "gap.png"]
    assert plot_folder(folder, written=[folder / "note_first.txt"]) == [folder / "note_first.png"]
    assert plot_folder(folder) == [folder / "note_first.png", folder / "note_second.png"]
    page = write_report(folder).read_text()
    places = ['<h2 id="training"', 'alt="Validation loss minus training loss"', '<h2 id="data-and-owners"',
              '<h2 id="notes"', 'alt="What was noted: first"', 'alt="What was noted: second"']  # fmt: skip
    assert sorted(places, key=page.index) == places


def test_no_figure_that_was_drawn_is_missing_in_the_report(finished_run, copy_run):
    folder = copy_run(finished_run)
    for name in FIGURES:
        save(Figure(figsize=(0.1, 0.1)), folder / f"{name.replace('*', 'toy')}.png")
    page = write_report(folder).read_text().replace("&#39;", "'")
    missing = [plot.alt for plot in FIGURES.values() if f'alt="{plot.alt.format("toy")}"' not in page]
    assert set(missing) <= {"", FIGURES["topology"].alt}  # the curves are SVG, and equally good workers get no graph


def test_a_new_plot_of_all_seeds_is_in_their_report(finished_run, copy_run, monkeypatch):
    folder = copy_run(finished_run, "seeds/seed-0").parent
    copy_run(finished_run, "seeds/seed-1")
    (folder / "note_all.txt").write_text("both")
    monkeypatch.setattr(figures, "FIGURES", {"note_*": Plot("Notes", "Noted: {}", ("note_*.txt",), draw_note, "run")})
    assert plot_folder(folder) == [folder / "note_all.png"]
    assert 'alt="Noted: all"' in write_report(folder).read_text()


def test_clients_of_a_server_have_no_graph(finished_run, copy_run):
    folder = copy_run(finished_run)
    assert draw_run_topology(Records(folder)) is not None
    record = read_json(folder / "stage1" / "config.json")
    record["config"]["protocol"] = "fedavg"
    write_json(folder / "stage1" / "config.json", record)
    assert draw_run_topology(Records(folder)) is None


def test_values_over_several_seeds_are_shown_with_their_errors(tmp_path):
    write_json(tmp_path / "summary.json", {"seeds": [0, 1], "methods": {}})
    write_json(tmp_path / "seed-0" / "valuation.json", {})
    save(Figure(figsize=(0.1, 0.1)), tmp_path / "plots" / "errors.png")
    assert f'alt="{FIGURES["errors"].alt}"' in write_report(tmp_path).read_text()
