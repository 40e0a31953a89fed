"""A command as a process: how it begins and ends, its signals, progress bars and locks, and the machine that it runs
on. Nothing here knows what is trained."""
