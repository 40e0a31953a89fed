"""Tables with a column to predict: the reader, the networks, the defaults and the predictions. Graph files are read
as tables too."""
