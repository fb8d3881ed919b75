"""Runs a whole cluster test inside a container or an emulated VM: selects one, and has the code that runs there."""
