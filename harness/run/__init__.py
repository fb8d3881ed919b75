"""A single run: drives clients against a subject, then records, judges and stores the history."""
