"""Teams of agents. Users import kingslayer.team, which has the public names.

A team needs three things that the elections of a service such as etcd lack: epochs that people can read, notes for the
next leader, and a way to prefer the best candidate. Stored next to the service's own election, these could contradict
it after a fault. etcd can also end a renewed lease early.

So each election is a single record in the key-value store. The record names a second key, which exists as long as the
leader renews its lease. Each time the leader finds that this key still exists, it may act for one more lease period. A
candidate that finds the key gone therefore waits one lease period, unless the leader has resigned. Then it replaces the
record with a compare-and-set.

Locks on files work in the same way. A claim on a task has such a key too, but the next agent does not wait: the task's
record accepts only one result. A task and its index entry change in one transaction. Agents send heartbeats by renewing
a lease and not by writing, because etcd keeps every write until the next compaction.

This relies only on linearizable reads and writes, and on clocks whose speeds differ by less than 1 %. The cost is that
replacing a dead leader takes two lease periods.
"""
