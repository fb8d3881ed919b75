"""What the catalogues add to a summary: evidence, blame and notes about stores. None changes its verdict."""
