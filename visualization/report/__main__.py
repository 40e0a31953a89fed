"""Write the report of a run again: ``python -m visualization.report results/NAME``."""

from __future__ import annotations

from collections.abc import Sequence

from decentralized.utils.config.parser import Parser
from decentralized.utils.process.command import command, leave


@command
def main(argv: Sequence[str] | None = None) -> None:
    """Write the reports that are asked for."""
    parser = Parser(prog="python -m visualization.report", description=__doc__)
    parser.add_argument("runs", nargs="+", metavar="RUN", help="folder of a run, such as results/NAME")
    arguments = parser.parse_args(argv)
    from decentralized.visualization.report import write_report

    for run in arguments.runs:
        print(write_report(run))


if __name__ == "__main__":
    leave(main())
