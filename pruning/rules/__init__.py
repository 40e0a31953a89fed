"""The selections, which turn scores into kept samples. Each is one file, which its line in utils/registry.py names.

These files serve them:

    request.py      what a selection gets
    stored_harm.py  the test of harm (attribution/harm.py) on a simulated run
    influential.py  triage's rule for large data
    kept_counts.py  how many samples each worker keeps
    quotas.py       how classes and workers share the kept places
    additions.py    which samples a worker adds under --selection grow
    ties.py         how much of a selection equal scores leave open
    lone_samples.py a second sample for a worker, where BatchNorm needs it
"""
