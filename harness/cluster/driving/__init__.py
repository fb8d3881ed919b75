"""What drives a cluster run: the load, the moments and targets of faults, and the scenarios."""
