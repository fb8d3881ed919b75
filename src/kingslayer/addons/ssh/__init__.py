"""The backend `ssh`: each node is a machine of the user's, reached over SSH."""
