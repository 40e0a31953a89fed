"""What is predicted: a task has the loss, the metrics and the strata of classes, findings, values or language. A new
loss or metric belongs here."""
