"""A single run: drives clients against the system under test, then records, checks and stores the history."""
