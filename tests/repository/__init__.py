"""The checks of the repository itself: its structure, manual, examples and wheel, and the set-up of its tests."""
