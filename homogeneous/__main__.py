"""Homogeneous Learning: workers with skewed data train one model in turn until it reaches a goal. An agent learns to
choose the next worker, and is compared with fixed policies.

    python -m homogeneous                                 digits, ten workers, in a few minutes
    python -m homogeneous --agent none                    only the fixed policies
    python -m homogeneous --dataset_name fashionmnist --model cnn --goal 0.7
    python -m homogeneous --paper                         the paper's setup (see --paper --help_all)

The flags of main.py for data, network, training and machine work here, too. Results: results/NAME/homogeneous/.
"""

from __future__ import annotations

from decentralized.utils.process.command import command, leave


@command
def main(argv: list[str]) -> None:
    """Compare the policies as the command line says."""
    from decentralized.homogeneous.args import PaperConfig, config_class, continues_paper
    from decentralized.utils.config.parser import make_config, read_flags

    kind = config_class(argv)
    given = read_flags(kind, argv, __doc__)
    config = make_config(PaperConfig if continues_paper(given) else kind, given)
    from decentralized.homogeneous.experiment import run  # it loads PyTorch, which --help does not need

    run(config, given)


if __name__ == "__main__":
    leave(main())
