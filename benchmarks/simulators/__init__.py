"""The same job in this project, in Flower and in pfl-research: time and memory."""
