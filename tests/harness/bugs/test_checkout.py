"""A stored run is fitted to the build and the backend that the user names."""

from kingslayer.harness.bugs.checkout import on_build
from kingslayer.options.config import RunConfig


def test_a_named_backend_hides_the_files_that_the_stored_run_has_seen():
    stored = RunConfig(system="kingslayer.toml", backend="docker", has_open_view=True)
    assert not on_build(stored, {"backend": "docker"}).has_open_view
    assert on_build(stored, {"binary": "./server"}).has_open_view
