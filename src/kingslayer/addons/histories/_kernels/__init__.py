"""The loops of the readers that Cython compiles."""
