"""The exports of annotation tools, with one file for each tool. tools.py asks them in turn.

A reader knows an export by the tool's own field names. It returns plain tables, whose ``export`` has the roles of
their columns. Votes and rejections are left to :mod:`extras.annotations`.
"""
