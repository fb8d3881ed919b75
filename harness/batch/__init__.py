"""Many runs: the pool that does them, and the commands that choose them."""
