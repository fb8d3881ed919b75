"""A cluster as the subject of a run: a System on the machines of a backend."""
