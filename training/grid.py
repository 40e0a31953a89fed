"""Train a grid of runs: flags of main.py accept several values, and all combinations are trained.

    python -m training.grid --lr 0.02 0.05 --mode ring all --seeds 3           4 runs of 3 seeds
    python -m training.grid --lr 0.02 0.05 --model mlp cnn --cluster local:2   in two processes
    python -m training.grid --protocol my.py:Heavy --option beta=0.1 0.3       an option of your own code
    python -m training.grid --alpha 0.1 1 --list                               for a job array

Each run has an ordinary run folder, results/grid/lr-0.02_mode-ring, with plots and a report; --run_name replaces the
name grid. Finished runs are kept, so the same command continues after an interruption, also with more values. At the
end the command prints a table (table.csv), and writes a plot (grid.png) and a page with all reports (index.html).
"""

from __future__ import annotations

from decentralized.experiments.several_values import GridConfig
from decentralized.utils.config.parser import make_parser
from decentralized.utils.process.command import command, leave


@command
def main(argv: list[str]) -> int:
    """Run the grid in results/grid. Return the exit code: 2 where a run failed."""
    parser = make_parser(GridConfig, __doc__)
    if asked := [word for word in parser.spell_flags(argv) if word in ("-h", "--help", "--help_all")]:
        parser.parse_args(asked)
    from decentralized.experiments.training_grid import run_grid  # which loads PyTorch

    return run_grid(argv, "python -m training.grid", folder_name="grid", is_in_process=True)


if __name__ == "__main__":
    leave(main())
