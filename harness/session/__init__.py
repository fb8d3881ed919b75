"""Many runs: their sources, the pool that executes them, their journal, and their result. No pytest is imported."""
