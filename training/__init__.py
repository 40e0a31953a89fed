"""From a configuration to a trained run: the loop of rounds (trainer.py), the runs of a command (runner.py), and the
commands `training.grid`, `training.job` and `training.predict`. Their parts lie in the folders below."""

if __name__ == "training":  # python -m has imported it from the top of a checkout
    from decentralized.module_finder import replace_package

    replace_package(__name__)
