"""Plans a run without starting it."""

from unittest.mock import patch


class Planned(BaseException):
    """Ends a run. Its arguments are the configuration and the schedule."""


def planned(start):
    """Call `start`, and return what its run has planned. Only this function knows the internals."""
    from kingslayer.clusters.backends.docker import DockerBackend
    from kingslayer.harness.cluster.testbeds import Testbed

    def open_session(config, observer, **_):  # a cluster is planned before anything is installed or started
        prepared = Testbed.find(config).prepare(config, observer)
        raise Planned(prepared.config, prepared.schedule)

    with (
        patch.object(Testbed, "open", open_session),
        patch.object(DockerBackend, "probe", lambda _: None),  # planning needs no engine
    ):
        try:
            start()
        except Planned as ended:
            return ended.args
    raise AssertionError("the run was not planned")
