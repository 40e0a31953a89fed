"""The selections, which turn a table of samples into kept samples. None of them sees a run.

Each is one file, which its line in utils/registry.py names. These files serve them:

    request.py        what a selection gets and returns
    influential.py    triage's rule for large data
    last_of_class.py  how triage keeps a sample of every class
    kept_counts.py    how many samples each worker keeps
    quotas.py         how classes and workers share the kept places
    additions.py      which samples a worker adds under --selection grow
"""
