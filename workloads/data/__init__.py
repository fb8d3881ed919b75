"""The workloads that store data: registers, collections, transactions, watches, members, queues and logs."""
