"""Runs tests against a cluster of servers.

The modules here configure a run and start its cluster. subject.py lists the steps of the run, and uses these folders:

    planning/   the way from a request to a plan
    driving/    the load, and the moments and targets of faults
    clients/    type checks, adapters and processes for a system's clients
    evidence/   what the nodes did, recorded in the history and in the run's folder
    judging/    the choice of checkers, and the signs of bugs in logs
    sandboxed/  a whole run inside a container or an emulator
"""
