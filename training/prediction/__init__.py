"""Apply a trained model to new images, sounds, texts, tables or series: the parts of the command `training.predict`."""
