"""Scripts as data, and the player that plays them beside the usual load.

    source → scripts → player → history → specification, evidence

workloads/holds and workloads/tasks enumerate and draw scripts, and turn their requests into calls. player.py lends them
clients, whose workers perform these calls like any other. faults.py leads the scripts up to each fault and on from it.
A case can give a run its own script, which given.py checks. Each play leaves an event with its key, which reports and
`shrink` read.
"""
