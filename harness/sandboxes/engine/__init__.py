"""The harness in a container of a Docker engine whose containers this machine cannot reach.

The caller creates a network, the harness's container and one container for each node. None of them gets the engine's
socket or a folder of the caller. They share one volume, with the servers' files and two named pipes for each agent.

Published ports would not be enough: servers tell clients their own addresses, and faults between clients and nodes need
a real network path. One privileged container with network namespaces would be simpler, but would have every capability,
whichever faults were chosen. A harness that started the nodes would need Docker's socket, which gives root there.
"""
