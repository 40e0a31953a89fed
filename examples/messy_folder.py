"""Write scikit-learn's digits as a folder of images with the faults of a real one, for docs/manual/tutorial.md.

    python examples/messy_folder.py IMAGES

Each file is named after the digit that it shows, so that the faults can be checked: 3/seven_0017.png is misfiled.
"""

from __future__ import annotations

import argparse
from pathlib import Path

import numpy as np
from PIL import Image
from sklearn.datasets import load_digits

NAMES = "zero one two three four five six seven eight nine".split()
MISFILED = 90  # images that lie in the folder of another digit
SMALLER_COPIES = 20  # images that were also saved smaller, as JPEG
IN_TWO_CLASSES = 4  # images that also lie in the folder of another digit
SIZE = 32  # pixels


def write_messy_folder(folder: Path) -> None:
    """Write every digit into the folder of its class, and add the faults."""
    digits = load_digits()
    rng = np.random.default_rng(0)
    ends = np.cumsum([MISFILED, SMALLER_COPIES, IN_TWO_CLASSES])
    misfiled, copied, doubled, _ = np.split(rng.permutation(len(digits.target)), ends)
    for digit in range(len(NAMES)):
        (folder / str(digit)).mkdir(parents=True)

    for number, (pixels, digit) in enumerate(zip(digits.images, digits.target, strict=True)):
        image = Image.fromarray((pixels * 255 / 16).astype(np.uint8)).resize((SIZE, SIZE))
        name = f"{NAMES[digit]}_{number:04d}"
        right_folder = folder / str(digit)
        wrong_folder = folder / str((digit + rng.integers(1, len(NAMES))) % len(NAMES))
        image.save((wrong_folder if number in misfiled else right_folder) / f"{name}.png")
        if number in copied:
            image.resize((24, 24)).save(right_folder / f"{name}_small.jpg")
        if number in doubled:
            image.save(wrong_folder / f"{name}.png")


def main() -> None:
    """Write the folder that the command line names."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path, help="a new folder for the images")
    folder = parser.parse_args().folder
    if folder.exists():
        parser.exit(2, f"error: {folder} exists: name a new folder.\n")
    write_messy_folder(folder)
    print(f"{folder}: {MISFILED} misfiled images, {SMALLER_COPIES} smaller duplicates, {IN_TWO_CLASSES} in two classes")


if __name__ == "__main__":
    main()
