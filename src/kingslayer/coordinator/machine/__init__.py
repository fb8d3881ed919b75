"""The replicated state: a deterministic function of the log. No clock, no randomness, no floats."""
