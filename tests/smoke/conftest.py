"""A missing backend means here what it means in tests/integration."""

from tests.integration.conftest import backend_name, pytest_runtest_setup

__all__ = ["backend_name", "pytest_runtest_setup"]
