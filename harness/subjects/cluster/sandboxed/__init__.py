"""Cluster runs in a sandbox: the choice of the sandbox, and the programs that run inside it."""
