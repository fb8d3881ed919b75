"""Scripts as data, and the player that plays them beside the usual load."""
