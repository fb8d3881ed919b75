"""The workload and the scripts of task queues."""
