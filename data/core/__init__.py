"""Samples in memory, whatever they were read from: arrays, batches, augmentation and held-out parts. Also the search
for files that all readers share."""
