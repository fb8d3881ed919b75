"""The one run: it drives workers against a subject, records the history, judges it and stores it."""
