"""Long attacks on the harness itself: `make attacks`."""
