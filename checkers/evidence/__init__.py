"""Reads the sentence of each promise in a history.

holds.py, tasks.py and data.py have the readings. tally.py decides under which faults the agreeing answers count, and
accounts.py what becomes of the contradicting ones.
"""
