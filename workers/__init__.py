"""The parameters of all workers as one matrix, the fleet, and what is computed on it: local steps, optimizers,
mixing, compression, robust aggregation and derivatives."""

if __name__ == "workers":  # imported by its former name
    from decentralized.former_names import replace_package

    replace_package(__name__)
