"""Run main_pruned.py, with the data sets cifar10 and cifar10n read from the file of benchmarks/cifar_arrays.py."""

from decentralized.utils.process.command import leave, use_one_thread

if __name__ == "__main__":
    use_one_thread()  # before PyTorch loads

    from decentralized import main_pruned
    from decentralized.benchmarks.cifar_arrays import register_archives

    with register_archives():
        leave(main_pruned.main())
