"""A scenario on a server that it was not written for: examples/pysyncobj."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests import inner
from tests.chance import Unlucky

pytestmark = pytest.mark.soak

EXAMPLE = Path(__file__).parents[3] / "examples/pysyncobj"


@pytest.mark.netns
@pytest.mark.parametrize(("version", "stores_its_term"), [("0.3.14", False), ("0.3.17", True)])
def test_a_term_that_is_not_stored_is_found(version, stores_its_term, tmp_path):
    """The release that stores it loses no write. Its old leader may never serve again, which is another matter."""
    folder = shutil.copytree(EXAMPLE, tmp_path / "example", ignore=shutil.ignore_patterns("lib", "store"))
    install = [sys.executable, "-m", "pip", "install", "--quiet", "--target", "lib", f"pysyncobj=={version}"]
    subprocess.run(install, cwd=folder, check=True)
    words = ["run", "--nodes=3", "--nemesis=voter-restarts", "--time-limit=10", "--json"]
    done = inner.run(
        [Path(sys.executable).with_name("kingslayer"), *words], cwd=folder, capture_output=True, check=False
    )
    summary = json.loads(done.stdout)
    kinds = {each["kind"] for each in summary["anomalies"]} - {"never recovered"}
    assert summary["verdict"] != "error"
    assert not (stores_its_term and kinds)
    if not (stores_its_term or kinds):
        raise Unlucky(f"the run is {summary['verdict']}")
