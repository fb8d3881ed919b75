"""The coordinator: kingslayer's own replicated service, on Raft. It needs only the standard library."""
