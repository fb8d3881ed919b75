"""An operator's steps and commands on real nodes, with a description whose `{index}` is a position in `{peers}`."""

import pytest

from tests.source import ROOT
from tests.support.real.backends import MOSTLY_NETNS
from tests.support.real.ordinary_user import as_user

pytestmark = pytest.mark.real

OPERATED = """
import pytest
from kingslayer import UsageError

def test_it(experiment):
    with experiment("register", spare=1) as run:
        run.down("n1")
        run.shell("n1", "mkdir -p 'a b/c' && head -c 1500000 /dev/urandom > 'a b/c/$x'")
        run.shell("n4", "mkdir 'a b' && touch 'a b/old'")
        run.copy("n1", "a b", to=["n2", "n4"])
        assert len({run.shell(node, "find 'a b' -type f -exec cksum {} +") for node in ("n1", "n2", "n4")}) == 1
        with pytest.raises(OSError, match="missing"):
            run.copy("n1", "missing", to="n2")
        assert run.status("n1") is None

        assert run.remove("n1")
        assert run.add("n4")
        with pytest.raises(UsageError, match="same program"):
            run.up("n2", version="2.0")
        run.up("n2", entries=123)
        assert "123" in run.shell("n2", "cat /proc/[0-9]*/cmdline 2>/dev/null || true").split("\\0")
        run.wait_for_recovery()
        with run.kill("n3"):
            run.eventually(lambda: run.client("n4").write("x", 1))
"""


@MOSTLY_NETNS
def test_an_ordinary_user_replaces_the_first_node_and_restarts_the_others(backend_name, tmp_path):
    (tmp_path / "test_it.py").write_text(OPERATED)
    system = ROOT / "examples/described/kingslayer.toml"
    words = ("--cluster=3", f"--cluster-system={system}", f"--cluster-backend={backend_name}", "--cluster-seed=1")
    done = as_user(tmp_path, "pytest", "test_it.py", *words)
    assert done.returncode == 0, done.stdout


MOVED = """
def test_it(experiment):
    with experiment("register", spare=1) as run:
        run.move("n2")

def test_on_fewer_machines(experiment):
    with experiment("register"):
        pass
"""


@pytest.mark.netns
def test_the_machines_can_be_made_again_after_a_node_has_moved(tmp_path):
    (tmp_path / "test_it.py").write_text(MOVED)
    words = ("--cluster=3", "--cluster-system=etcd", "--cluster-option=by_name=on", "--cluster-backend=netns")
    done = as_user(tmp_path, "pytest", "test_it.py", *words)
    assert done.returncode == 0, done.stdout
