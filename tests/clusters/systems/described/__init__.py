"""Systems that a file describes."""
