"""What runs have found: the identity of a bug, its marks and its cases, and how it is shrunk and replayed."""
