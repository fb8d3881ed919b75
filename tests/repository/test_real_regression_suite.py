"""The regression tests of examples/experiments give the results that their README states."""

import json
import subprocess

import pytest

from tests.chance import Unlucky
from tests.source import ROOT
from tests.support.real.inner_pytest import run_pytest

pytestmark = [pytest.mark.soak, pytest.mark.netns]

SUITE = ROOT / "examples/experiments"


@pytest.mark.parametrize(
    ("release", "words", "anomaly"),
    [
        ("etcd:3.5.1", "compacted", "missed change"),
        ("etcd:3.5.30", "compacted", None),
        ("etcd:3.4.23", "waiter", "early grant"),
        ("etcd:3.5.30", "waiter", None),
        ("zookeeper:3.9.3", "missed", "stale read"),
        ("zookeeper:3.9.6", "missed", None),
        ("nats:2.10.27", "wiped", "lost update"),
        ("nats:2.15.1", "wiped", None),
        ("redis:7.0.15", "failover", "double grant"),
        ("vault:1.1.3", "store", "failed test"),
        ("vault:2.0.1", "store", "failed test"),
    ],
)
def test_only_a_release_with_the_bug_shows_its_anomaly(release, words, anomaly, tmp_path):
    system, _, version = release.partition(":")
    choice = f"--cluster-system={release}"
    if system == "vault":
        subprocess.run([SUITE / "vault/install.sh"], check=True)
        choice = f"--cluster-option=release={version}"

    options = ("--cluster=3", "--cluster-backend=netns", f"--cluster-store={tmp_path}", choice)
    [file] = (SUITE / system).glob("test_*.py")
    done = run_pytest(file.parent, file.name, "-k", words, *options)
    if anomaly is None:
        assert done.returncode == pytest.ExitCode.OK, done.stdout
        return
    if done.returncode == pytest.ExitCode.OK:
        raise Unlucky(done.stdout)

    verdicts = [json.loads(file.read_text()) for file in tmp_path.glob("*/*/verdict.json")]
    assert anomaly in [found["kind"] for verdict in verdicts for found in verdict["anomalies"]], done.stdout
