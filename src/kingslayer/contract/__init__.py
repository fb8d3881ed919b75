"""What a service may do: its contract, the freedoms that this grants at the faults of a run, and blame."""
