"""The built-in workloads whose promises each short suite must test."""

CORE_WORKLOADS = ("register", "lock", "election", "task-claim")
