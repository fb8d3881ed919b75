"""`kingslayer try`: calls each method of a system's facets once, and proves that its clients send each request once."""
