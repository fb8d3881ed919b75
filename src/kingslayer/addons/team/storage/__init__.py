"""How a team reads and changes its records in the service."""
