"""What surrounds a system's clients: type checks, the team's adapters, and client processes."""
