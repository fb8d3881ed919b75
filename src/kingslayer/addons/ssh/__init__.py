"""The backend `ssh`: each node is a machine of the user's, reached over SSH.

It runs the user's own `ssh`, and not a library such as paramiko. Jump hosts, certificates, hardware keys and the rest
of ~/.ssh/config then apply as usual, and the agent needs just one pipe. The cost is that `ssh` must be installed, and
that its errors arrive as text.
"""
