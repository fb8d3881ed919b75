"""Shows the result of a session: as a page, in the terminal, and in files for CI. Nothing is decided here."""
