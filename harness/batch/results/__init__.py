"""The results of any batch, as data, as a page and as text."""
