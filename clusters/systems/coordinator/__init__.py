"""The system `coordinator`: starts the servers of kingslayer.coordinator, and offers their facets."""
