"""The scripts of task queues."""
