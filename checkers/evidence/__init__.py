"""Counts the evidence for each promise, under each fault. It changes no verdict.

holds.py, tasks.py and data.py find the pieces of evidence in a history. tally.py decides under which faults they count.
"""
