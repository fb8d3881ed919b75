"""The sources of a session: each chooses requests, and may learn from their outcomes."""
