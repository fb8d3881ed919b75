"""Systems whose nodes report no status."""

from dataclasses import replace

from kingslayer.harness.cluster.registry import find_system

Memory, Coordinator = find_system("memory"), find_system("coordinator")


class Mute(Memory):
    status = None


class Unknown(Coordinator):
    status = None


class Logging(Unknown):
    info = replace(Coordinator.info, leader_lines=[r" leader in term (?P<term>\d+)"])


class Misleading(Unknown):
    """Each line seems to say that its node leads."""

    info = replace(Coordinator.info, leader_lines=[r"\w"])
