"""The parameters of all workers as one matrix, the fleet, and what is computed on it: local steps, optimizers,
mixing, compression, robust aggregation and derivatives."""

if __name__ == "workers":  # python -m has imported it from the top of a checkout
    from decentralized.module_finder import replace_package

    replace_package(__name__)
