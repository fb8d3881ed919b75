"""The benchmarks that start real clusters still work."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.tiny_benchmarks import assert_prints_figures, benchmarks_with

pytestmark = [pytest.mark.soak, pytest.mark.docker, pytest.mark.netns]


@pytest.mark.parametrize("name", benchmarks_with("REAL"))
def test_a_benchmark_prints_figures(name: str, tmp_path: Path) -> None:
    """Each benchmark runs to its end at a tiny size."""
    assert_prints_figures(name, tmp_path)
