"""Estimate the value of each owner's data for a jointly trained model, with methods that take seconds. The command
compares these estimates with exact Shapley values, which need a training of every coalition (subset) of the owners.

    python -m valuation                                     digits, four owners
    python -m valuation --partition sizes --sizes 1 1 2 4   owners of different sizes
    python -m valuation --worker_flips 0 0 0.1 0.2          two of them with wrong labels
    python -m valuation --num_workers 30 --no-truth --valuations ddval cascade
    python -m valuation --seeds 5                           with confidence intervals

The flags of main.py for data, network, training and machine work here, too. Results: results/NAME/valuation/.
"""

from __future__ import annotations

from decentralized.utils.process.command import command, leave


@command
def main(argv: list[str]) -> None:
    """Value the data as the command line says."""
    from decentralized.utils.config.parser import make_config, read_flags
    from decentralized.valuation.args import ValuationConfig

    given = read_flags(ValuationConfig, argv, __doc__)
    config = make_config(ValuationConfig, given)
    from decentralized.valuation.study import run  # it loads PyTorch, which --help does not need

    run(config, given)


if __name__ == "__main__":
    leave(main())
