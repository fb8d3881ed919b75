"""The fixture `containers` on real containers. The tests observe each fault by HTTP, not by its own measurements."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from email.utils import parsedate_to_datetime
from http.client import HTTPConnection
from pathlib import Path

import pytest

from kingslayer import ClusterError, Containers, FaultError, UsageError
from kingslayer.clusters.backends import engine
from kingslayer.clusters.packages import images
from tests.support.real.inner_pytest import run_pytest
from tests.support.real.waiting import until_now
from tests.support.real.web_containers import PORT, docker, web_container, web_containers
from tests.wording import gives

pytestmark = [pytest.mark.real, pytest.mark.docker]
soak = pytest.mark.soak
Three = tuple[str, str, str]


@pytest.fixture(scope="module")
def three() -> Iterator[Three]:
    """See web_containers."""
    with web_containers() as names:
        yield names


def addresses(name: str) -> list[str]:
    """Return the addresses of a container."""
    return docker("inspect", "--format={{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}", name).split()


def reaches(name: str, host: str) -> bool:
    """Return whether a container can connect to a web server."""
    argv = ["docker", "exec", name, "busybox", "nc", "-w", "1", host, str(PORT)]
    return subprocess.run(argv, capture_output=True).returncode == 0


def hours_ahead(ip: str, timeout_s: float = 2.0) -> int | None:
    """Return how far the clock of a web server is ahead; None if it does not answer this process."""
    try:
        with closing(HTTPConnection(ip, PORT, timeout=timeout_s)) as connection:
            connection.request("HEAD", "/")
            with connection.getresponse() as response:
                return round((parsedate_to_datetime(response.headers["Date"]).timestamp() - time.time()) / 3600)
    except OSError:
        return None


def serves(name: str) -> bool:
    """Return whether a container answers on all its addresses, with the right time."""
    return {hours_ahead(ip) for ip in addresses(name)} == {0}


def firewall(name: str, script: str = "iptables -S; iptables -t mangle -S") -> str:
    """Run a script in a container's network; by default, list its rules."""
    options = ("--rm", f"--network=container:{name}", "--cap-add=NET_ADMIN")
    return docker("run", *options, images.node_tag(), "sh", "-ec", script)


def helpers(*names: str) -> list[str]:
    """Return the helpers of these containers."""
    ids = docker("inspect", "--format={{.Id}}", *names).split()
    return docker("ps", "--all", "--quiet", *(f"--filter=name={each[:12]}" for each in ids)).split()


def test_a_partition_cuts_every_shared_network(containers: Containers, three: Three) -> None:
    """Two containers lose each other on both networks, and keep their other links."""
    a, b, c = three
    with containers(a, b).partition():
        assert [reaches(a, ip) for ip in addresses(b)] == [False, False]
        assert reaches(a, c)
        assert serves(b)
    assert [reaches(a, ip) for ip in addresses(b)] == [True, True]
    assert not helpers(a, b)


@soak
def test_a_partition_of_two_sides(containers: Containers, three: Three) -> None:
    """The links within a side stay open."""
    a, b, c = three
    with containers(a, b).partition(containers(c)):
        assert (reaches(a, b), reaches(a, c), reaches(c, b)) == (True, False, False)


@soak
def test_a_single_container_loses_all_links(containers: Containers, three: Three) -> None:
    """A container that is cut off reaches only itself, also if an async test gives it as an object."""
    a, b, _ = three
    with engine.connect() as client:
        chosen = containers(client.containers.get(a))

    async def test() -> None:
        with chosen.partition():
            assert (reaches(a, "127.0.0.1"), reaches(a, b)) == (True, False)
            assert {hours_ahead(ip, 0.5) for ip in addresses(a)} == {None}

    asyncio.run(test())
    assert serves(a)


@soak
def test_slow_and_lossy_links(containers: Containers, three: Three) -> None:
    """A request and its handshake take four delays, and some requests do not pass a lossy link."""
    (ip,) = addresses(three[2])
    with containers(three[2]).slow(150):
        began = time.monotonic()
        assert hours_ahead(ip, 10) == 0
        assert time.monotonic() - began >= 0.6
    with containers(three[2]).lossy(0.3):
        until_now(lambda: hours_ahead(ip, 0.5) is None, "a lost request", 60)
        until_now(lambda: hours_ahead(ip, 0.5) == 0, "an answer", 60)


@soak
@pytest.mark.usefixtures("three")
def test_their_firewall_stays_in_force(containers: Containers) -> None:
    """Delayed packets do not bypass a container's own rules, and these are the same afterwards."""
    with web_container() as closed, web_container() as other:
        firewall(closed, "iptables -P INPUT DROP; iptables -A INPUT -p udp -j DROP; iptables -t mangle -A PREROUTING")
        before = firewall(closed)
        with containers(closed, other).slow(10):
            assert not reaches(other, *addresses(closed))
        assert firewall(closed) == before


@soak
@pytest.mark.parametrize(("fault", "hours"), [("partition", None), ("pause", None), ("kill", None), ("clock", 1)])
def test_a_failing_test_heals(containers: Containers, three: Three, fault: str, hours: int | None) -> None:
    """The fault holds against process 1 and a restart policy, and an exception in the block ends it."""
    (ip,) = addresses(three[2])

    def test() -> None:
        with getattr(containers(three[2]), fault)():
            assert hours_ahead(ip) == hours
            raise LookupError

    with pytest.raises(LookupError):
        test()
    until_now(lambda: serves(three[2]), "the heal")


@soak
@pytest.mark.usefixtures("three")
def test_a_skew_lasts_while_programs_start(containers: Containers) -> None:
    """`docker exec` starts them as a health check does, and none of them hangs."""
    with web_container() as name, containers(name).clock():
        for _ in range(100):
            docker("exec", name, "busybox", "true")
        assert hours_ahead(addresses(name)[0]) == 1


@soak
def test_killed_containers_keep_their_addresses(containers: Containers, three: Three) -> None:
    """The order of their names does not matter."""
    before = [*map(addresses, three)]
    with containers(*reversed(three)).kill():
        pass
    assert [*map(addresses, three)] == before


HOLDER = """
import os, signal, sys
from kingslayer import Containers
signal.signal(signal.SIGINT, signal.default_int_handler)
containers, (a, b, c) = Containers(), sys.argv[1:]
with containers(a, b).partition(), containers(a).clock(), containers(a).pause(), containers(c).kill():
    if not os.fork():  # a child that outlives this process
        os.setsid()
        print("active", flush=True)
        sys.stdin.read()
        os._exit(0)
    sys.stdin.read()
"""


@soak
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=["ctrl-c", "kill-9"])
def test_a_killed_test_heals(three: Three, number: int) -> None:
    """Four faults at once leave nothing behind when a signal ends the test's process group."""
    a, b, _ = three
    before = firewall(a)
    argv = [sys.executable, "-c", HOLDER, *three]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"active\n"
        os.killpg(process.pid, number)
        process.wait(60)
        until_now(lambda: not helpers(*three) and all(map(serves, three)), "the heal", 60)
    assert reaches(a, b)
    assert firewall(a) == before


@soak
@pytest.mark.parametrize("fault", ["partition", "clock"])
def test_a_killed_helper_is_replaced(containers: Containers, three: Three, fault: str) -> None:
    """The test gets an error, and a second helper heals."""
    with pytest.raises(ClusterError) as caught, getattr(containers(three[2]), fault)():
        docker("kill", *helpers(three[2]))
    assert gives(caught.value, three[2], "helper")
    assert serves(three[2])
    assert not helpers(three[2])


@soak
@pytest.mark.parametrize("fault", ["partition", "clock", "kill"])
def test_a_restart_is_no_pass(containers: Containers, three: Three, fault: str) -> None:
    """A restart ends the fault early, and that is an error."""
    with pytest.raises(FaultError) as caught, getattr(containers(three[2]), fault)():
        docker("restart", "-t", "0", three[2])
    assert gives(caught.value, "last")
    assert not helpers(three[2])


@soak
def test_removed_rules_are_no_pass(containers: Containers, three: Three) -> None:
    """If a container flushes its firewall, the test gets an error."""
    with pytest.raises(FaultError) as caught, containers(*three[1:]).partition():
        firewall(three[2], "iptables -t mangle -F")
    assert gives(caught.value, "packets", "last")
    assert "KINGSLAYER" not in firewall(three[2])


@soak
def test_harmful_faults_are_refused(containers: Containers, three: Three) -> None:
    """A fault does not begin if it would hit the host, remove a container, or end another fault."""
    a, b, c = three
    with web_container("--rm", "--pid=host") as odd, containers(a, b).partition():
        for fault, why in [
            (containers(odd).kill(), "remove"),
            (containers(odd).clock(), "host"),
            (containers(b, c).slow(), rf"{b} .*already"),
            (containers(a).kill(), "other"),
        ]:
            with pytest.raises(UsageError, match=why), fault:
                pass
    assert not helpers(*three)


@soak
def test_mistakes_get_one_line(three: Three, tmp_path: Path) -> None:
    """pytest shows the message and none of our code."""
    (tmp_path / "test_it.py").write_text(
        "def test_name(containers): containers('no-such')\n"
        f"def test_no_with(containers): containers('{three[0]}').pause()\n"
        "def test_engine(containers, monkeypatch):\n"
        "    monkeypatch.setenv('DOCKER_HOST', 'unix:///no-such'); containers('db')\n"
    )
    said = run_pytest(tmp_path).stdout
    assert any(gives(line, "no container", "'no-such'") for line in said.splitlines())
    assert gives(said, "pause()", "never injected", "no Docker")
    assert "raise " not in said, said
