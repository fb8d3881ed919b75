"""The harness in a container of a Docker engine whose containers this machine cannot reach.

The caller creates a network, the harness's container and one container for each node. None of them gets the engine's
socket or a folder of the caller. They share one volume, with the servers' files and two named pipes for each agent.
"""
