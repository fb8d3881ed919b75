"""Sandboxes: places with a kingslayer of their own, which records a run that its caller judges and stores.

The caller installs the system and plans the run. It sends the options, the servers' files and the user's files to the
sandbox, where they keep their usual paths. The sandbox records the run, and streams its progress and its files back.
There are two kinds: a container of a remote Docker engine, and the emulated machine of an exact run.
"""
