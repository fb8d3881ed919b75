"""`kingslayer serve`: the runs of a store as web pages. It reads the store, and never writes into it."""
