"""The rules for the workers of a library, which have one lock, leadership or task at a time."""
