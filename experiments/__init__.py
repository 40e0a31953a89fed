"""Run a command with several values: a grid of trainings, or an experiment that also scores and prunes.

    training_grid.py     plan a grid; pruning_grid.py: plan an experiment with prunings
    experiment_plan.py   run the cells of either, and make their record and their table
    job_array.py         list them as the jobs of a queue, and run one job
    agreement.py         how far the scores of its runs agree
    several_values.py    the command line; cells.py: its combinations; shared_defaults.py: the settings that they share
    cell_folders.py      names and folders; reused_runs.py: where another command has begun a pruning's run
    cell_work.py         what a cell does; cell_prunings.py: all prunings of one run
    cell_needs.py        time, memory and processes; cell_runner.py: run cells here or on a cluster
"""
