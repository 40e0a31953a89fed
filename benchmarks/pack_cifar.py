"""Download CIFAR, and pack it with people's labels as benchmarks/cifar_arrays.py reads it.

    python -m benchmarks.pack_cifar --cifar FOLDER

First put CIFAR-10_human.pt or CIFAR-100_human.pt into FOLDER. They are in data/ of
https://github.com/UCSC-REAL/cifar-10-100n (CIFAR-N, Wei et al. 2022, CC BY-NC 4.0).
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import torch

from decentralized.benchmarks.harness import OwnOptions, Report, benchmark, option
from decentralized.data.core.arrays import ReadOptions
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import DATASETS, load

FILES = {"cifar10": "CIFAR-10_human.pt", "cifar100": "CIFAR-100_human.pt"}
LABELLERS = {"worse_label": "worst", "random_label1": "one_person", "noisy_label": "one_person"}


class Options(OwnOptions):
    cifar: str = option("", "folder with the labels of CIFAR-N, which gets the images too")


@benchmark(Options, __doc__)
def main(options: Options) -> Report:
    """Write a file for each data set whose labels are in the folder."""
    folder = Path(options.cifar)
    names = [name for name, file in FILES.items() if (folder / file).is_file()]
    if not names:
        raise UsageError(f"--cifar must be a folder with {' or '.join(FILES.values())}.")
    for name in names:
        labels = read_labels(folder / FILES[name])
        data = load(DATASETS, name, "data set")(folder / name, ReadOptions(download=True, progress=True))
        if not np.array_equal(labels.get("clean_label", []), data.targets_n.numpy()):
            raise UsageError(f"{FILES[name]} does not fit the images of {name}: download it again.")
        arrays = {ours: labels[theirs] for theirs, ours in LABELLERS.items() if theirs in labels}
        arrays |= {"x_train": data.inputs_n.numpy(), "y_train": data.targets_n.numpy()}
        arrays |= {"x_test": data.test_inputs_m.numpy(), "y_test": data.test_targets_m.numpy()}
        np.savez(folder / f"{name}.npz", classes=data.task.names, **arrays)
        yield str(folder / f"{name}.npz")


def read_labels(path: Path) -> dict[str, Any]:
    """Read a file of CIFAR-N, which holds integer arrays that NumPy 1 has pickled. No other object is admitted."""
    reconstruct = np.empty(0).__reduce__()[0]
    admitted: list[Any] = [reconstruct, (reconstruct, "numpy.core.multiarray._reconstruct"), np.ndarray, np.dtype]
    admitted += [type(np.dtype(kind)) for kind in ("int16", "int32", "int64", "uint8")]
    try:
        with torch.serialization.safe_globals(admitted):
            return torch.load(path, weights_only=True)
    except Exception as error:  # a damaged file can raise anything
        raise UsageError(f"{path} is not a file of CIFAR-N: download it again, as a raw file.") from error


if __name__ == "__main__":
    raise SystemExit(main())
