"""What records evidence in a cluster run: canaries, replicas, logs, recovery, and the nodes' final state."""
