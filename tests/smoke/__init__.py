"""One short real run for each backend: the part of `make test` that starts clusters."""
