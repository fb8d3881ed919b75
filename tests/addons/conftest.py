"""These tests get their backends as those of tests/real do."""

from tests.real.conftest import backend_name, netns_process, on_backend, on_docker, on_netns, pytest_runtest_setup

__all__ = ["backend_name", "netns_process", "on_backend", "on_docker", "on_netns", "pytest_runtest_setup"]
