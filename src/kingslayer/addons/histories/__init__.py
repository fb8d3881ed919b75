"""Reads the histories and logs of other tools, and writes histories for them."""
