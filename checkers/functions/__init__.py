"""The checkers of a user's own claim, lock and leader functions, which have no epochs, tokens or terms."""
