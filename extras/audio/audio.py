"""Audio files as log-mel spectrograms.

A clip is mixed to one channel, resampled to ``--sample_rate`` and cut to ``--sound_seconds``. Each step of the sequence
is a window of 32 ms, 16 ms after the last one: the logarithm of its energy in 40 bands that are equally wide on the mel
scale (O'Shaughnessy 1987).

Legend: n train samples, k = n + m train and test samples, S values of a waveform, T windows of a clip, F mel bands, Q
frequencies.
"""

from __future__ import annotations

import functools
import io
import math
import re
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

import numpy as np
import torch

from decentralized.data.core.arrays import FITTING, Arrays, ReadOptions
from decentralized.data.core.decoded import Damaged, Decoded
from decentralized.data.core.digests import digest_contents
from decentralized.data.core.file_search import displayable
from decentralized.data.core.held_files import HeldFile
from decentralized.data.core.kinds import Sequences
from decentralized.data.labelling.sample_list import Kind
from decentralized.data.readers.labelled_folder import read_folder
from decentralized.extras.file_tables.media_table import read_media_tables
from decentralized.extras.sample_length import choose_length, find_upper_value
from decentralized.utils.errors import UsageError
from decentralized.utils.process.machine import memory
from decentralized.utils.process.progress import bar

RATE = 8000  # values a second of a waveform that states none: the telephone's
LONGEST_DEFAULT = 30  # seconds
WINDOW, HOP = 0.032, 0.016  # seconds
BANDS, LOWEST_HZ = 40, 50.0
FLOOR = 1e-8  # energy, of which a full sine has 1/4: below it is what 16 bits and telephones add
GRAIN = 256  # steps of 1 in the logarithm that are told apart
RATES = range(1000, 384_001)  # that are read, in Hz
BLOCK = 4096  # windows whose spectra are computed at once
STREAMED = 2**31 - 2**16  # bytes that programs announce which write to a pipe and do not know the length, or more
BEYOND = 0.1  # seconds after the cut that the resampling still sees
DIGESTED = 2**20  # values at the beginning of a clip that its digest is taken of
SUFFIXES = frozenset(
    ".wav .wave .w64 .rf64 .flac .ogg .oga .opus .mp3 .aif .aiff .aifc .au .snd .caf .sph .voc".split()
)


@dataclass(frozen=True, eq=False)
class Clip:
    """The begin of an audio file as one channel, from -1 to 1; the sampling rate and the length of the file."""

    sound_S: np.ndarray
    rate: int
    seconds: float


def audiofolder(path: Path, options: ReadOptions) -> Arrays:
    """Audio files in class folders, or labelled by a table or their names (:mod:`data.labelling.folder_layouts`)."""
    return read_media_tables(path, options, AUDIO) or read_folder(path, options, AUDIO)


def read_clips(files: list[str], options: ReadOptions) -> Decoded:
    """The spectrograms of audio files [k, T, F], NaN after the end of each."""
    spectrograms, damaged, rates, lengths = [], {}, [], []
    with bar(len(files), "decoding", "clip", not options.progress) as ticks:
        for place, file in enumerate(files):
            ticks.update()
            try:
                clip = read_clip(file, options.seconds, options.sample_rate)
            except Damaged as error:
                damaged[place] = error
                continue
            spectrograms.append(spectrogram(clip.sound_S, options.seconds, options.sample_rate))
            rates.append(clip.rate)
            lengths.append(clip.seconds)
    if not spectrograms:
        raise damaged[0]
    reading = {"kind": "audio", "sample_rate": options.sample_rate, "seconds": options.seconds}
    seconds = choose_length(lengths, step=1, longest=LONGEST_DEFAULT, unit_bytes=4 * BANDS / HOP)
    reading[FITTING] = {"sound_seconds": seconds, "sample_rate": int(find_upper_value(rates))}
    return Decoded(torch.from_numpy(padded(spectrograms)), damaged, _notes(rates, lengths, options), reading)


def _notes(rates: list[int], lengths: list[float], options: ReadOptions) -> tuple[str, ...]:
    """What of the clips is not in the samples, and which flag keeps it."""
    notes, rate = [], options.sample_rate
    if faster := [own for own in rates if own > rate]:
        notes.append(
            f"{len(faster):,} of {len(rates):,} clips are resampled from up to {max(faster):,} to {rate:,} Hz, which "
            f"removes frequencies above {rate // 2:,} Hz; --sample_rate {max(faster)} keeps them"
        )
    longer = [seconds for seconds in lengths if seconds > options.seconds + 1 / rate]
    if longer:
        cut = sum(seconds - options.seconds for seconds in longer) / sum(lengths)
        notes.append(
            f"{len(longer):,} of {len(lengths):,} clips are cut after {options.seconds:g} seconds, which removes "
            f"{100 * cut:.0f} % of the audio; --sound_seconds {math.ceil(max(longer))} keeps all of it"
        )
    return tuple(notes)


def read_clip(file: str, seconds: float, rate: int = RATE) -> Clip:
    """The first ``seconds`` (and a little more) of an audio file, resampled to ``rate``. Raises :class:`Damaged` for a
    file that is damaged or empty."""
    import soundfile

    try:
        opened = io.BytesIO(file.content) if isinstance(file, HeldFile) else open(file, "rb")  # noqa: SIM115
        with opened as handle, soundfile.SoundFile(_finished(handle)) as sound:
            own = sound.samplerate
            if own not in RATES:
                raise ValueError(
                    f"its sampling rate is {own:,} Hz, outside the supported {RATES[0]:,} to {RATES[-1]:,} Hz"
                )
            length = sound.frames / own
            if 3 * 8 * min(seconds, length) * own * sound.channels > memory():
                raise UsageError(
                    f"{displayable(file)} is {length / 3600:,.1f} hours long and does not fit into memory: use less of "
                    "each file with --sound_seconds"
                )
            announced = re.search(r"\bdata : (\d+) \(should be (\d+)\)", sound.extra_info)
            if announced and int(announced[2]) < int(announced[1]) < STREAMED:
                raise ValueError(f"it ends after {int(announced[2]):,} of {int(announced[1]):,} bytes of audio")
            sound_SC = sound.read(math.ceil(min(seconds + BEYOND, length) * own), "float64", always_2d=True)
        if len(sound_SC) == 0:
            raise ValueError("it contains no audio")
        if not np.isfinite(sound_SC).all():
            raise ValueError("some of its values are not finite")
    except UsageError:
        raise
    except (soundfile.SoundFileError, OSError, ValueError) as error:
        cause = " ".join(str(error).split())
        if isinstance(error, soundfile.LibsndfileError):
            cause = f"it is damaged, or not in a supported format ({error.error_string.rstrip('.')})"
        raise Damaged(f"cannot read the audio file {displayable(file)}: {cause}; replace or remove it") from error
    return Clip(_resampled(sound_SC.mean(1), own, rate), own, length)


def digest_clips(files: list[str]) -> np.ndarray:
    """Return a digest of the waveform of each readable audio file, before it is resampled or cut: int64 [k]."""
    import soundfile

    def read_beginning(file: str) -> bytes:
        opened = io.BytesIO(file.content) if isinstance(file, HeldFile) else open(file, "rb")  # noqa: SIM115
        with opened as handle, soundfile.SoundFile(_finished(handle)) as sound:
            sound_SC = sound.read(DIGESTED, "float64", always_2d=True)
        return sound_SC.mean(1).astype("<f4").tobytes()

    return digest_contents(map(read_beginning, files))


def _finished(file: BinaryIO) -> BinaryIO:
    """The file; or, where it is a WAV file whose header was written for a pipe and announces 0 bytes of audio, one that
    announces what is there."""
    head = file.read(4096)
    file.seek(0)
    place = head.find(b"data\0\0\0\0")
    if head[:4] != b"RIFF" or place < 0 or len(head) <= place + 8:
        return file
    return io.BytesIO(head[: place + 4] + b"\xff" * 4 + file.read()[place + 8 :])


def spectrogram(sound_S: np.ndarray, seconds: float = math.inf, rate: int = RATE) -> np.ndarray:
    """Log-mel energies float32 [T, F] of the first ``seconds`` of a waveform; one that is shorter than a window is
    filled up with silence.

    They are rounded to 1/256, so that other machines, whose last bits may differ, decode the same data.
    """
    window, hop = round(WINDOW * rate), round(HOP * rate)
    sound_S = sound_S[: int(min(seconds * rate, len(sound_S)))]
    sound_S = np.pad(sound_S, (0, max(0, window - len(sound_S))))
    frames_TS = np.lib.stride_tricks.sliding_window_view(sound_S, window)[::hop]
    # Hann's window without its last point, which would be the next period's first
    window_S = np.hanning(window + 1)[:-1]
    parts = []
    for start in range(0, len(frames_TS), BLOCK):  # the spectrum of an hour takes gigabytes
        spectrum_TQ = np.fft.rfft(frames_TS[start : start + BLOCK] * (window_S / window_S.sum()), 2 * window)
        energy_TF = (spectrum_TQ.real**2 + spectrum_TQ.imag**2) @ mel_bands(rate).T
        parts.append((np.round(np.log(energy_TF + FLOOR) * GRAIN) / GRAIN).astype(np.float32))
    return np.concatenate(parts)


@functools.cache
def mel_bands(rate: int = RATE) -> np.ndarray:
    """The weight of each frequency in each band [F, Q]: triangles that begin and end at the peaks of their
    neighbours."""
    highest, lowest = (2595 * math.log10(1 + hz / 700) for hz in (rate / 2, LOWEST_HZ))
    corners = 700 * (10 ** (np.linspace(lowest, highest, BANDS + 2) / 2595) - 1)
    frequencies_Q = np.fft.rfftfreq(2 * round(WINDOW * rate), 1 / rate)
    low_F1, peak_F1, high_F1 = (corners[i : BANDS + i, None] for i in range(3))
    rising_FQ = (frequencies_Q - low_F1) / (peak_F1 - low_F1)
    falling_FQ = (high_F1 - frequencies_Q) / (high_F1 - peak_F1)
    return np.minimum(rising_FQ, falling_FQ).clip(min=0)


def _resampled(sound_S: np.ndarray, own: int, rate: int) -> np.ndarray:
    if own == rate:
        return sound_S
    from scipy.signal import resample_poly  # takes a while to load

    common = math.gcd(own, rate)
    return resample_poly(sound_S, rate // common, own // common)


def padded(clips: list[np.ndarray]) -> np.ndarray:
    """All spectrograms in one array [k, T, F], NaN after each clip's end."""
    longest = max(len(clip) for clip in clips)
    if len(clips) * longest * BANDS * 4 > memory():
        raise UsageError(f"{len(clips):,} clips do not fit into memory: use less of each with --sound_seconds")
    inputs_kTF = np.full((len(clips), longest, BANDS), np.nan, np.float32)
    for i, clip in enumerate(clips):
        inputs_kTF[i, : len(clip)] = clip
    return inputs_kTF


AUDIO = Kind(
    "audiofolder", "audio file", "audio files", SUFFIXES, read_clips,
    "put them into train/<class>/ and test/<class>/, or list file, labels and split of each in a manifest.csv",
    "convert them, for example with 'ffmpeg -i clip.m4a clip.flac'", digest_clips,
)  # fmt: skip


def decode_clips(files: list[str], samples: Sequences) -> tuple[list[str], torch.Tensor]:
    """Return the files, and their clips as a model's training read its own."""
    reading = samples.reading
    options = ReadOptions(progress=False, seconds=reading["seconds"], sample_rate=reading["sample_rate"])
    return files, samples.fit_length(read_clips(files, options).whole().inputs)
