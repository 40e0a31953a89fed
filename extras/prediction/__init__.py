"""Apply a trained model to the files of `training.predict`, or to a program's inputs. Tables and time series print
their predictions themselves."""
