"""The rules for locks, elections and tasks in the logs of an application."""
