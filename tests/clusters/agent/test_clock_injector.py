"""The code that skews the clocks of a process: what real processes read during the skew, and after the heal."""

from __future__ import annotations

import platform
import shutil
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from kingslayer.clusters.agent.architectures import X86_64
from kingslayer.clusters.agent.processes import AgentRefusal
from kingslayer.clusters.agent.vdso import VdsoImage
from tests.support.real.clock_servers import HOUR_NS, Server, clock_of, kernels_bytes, near, reads_offset
from tests.wording import gives

pytestmark = [
    pytest.mark.real,
    pytest.mark.skipif(platform.machine() != "x86_64", reason="on ARM, tests/clusters/agent/test_arm.py does this"),
]
Start = Callable[[list[str]], Server]

PERL = """
use Time::HiRes qw(clock_gettime CLOCK_REALTIME CLOCK_MONOTONIC gettimeofday);
$| = 1; print "up\\n";
while (<STDIN>) {
    my ($s, $us) = gettimeofday();
    print join(" ", map({ sprintf "%.0f", 1e9 * $_ } clock_gettime(CLOCK_REALTIME), clock_gettime(CLOCK_MONOTONIC)),
        $s * 1000000000 + $us * 1000, time() * 1000000000), "\\n";
}
"""


@pytest.mark.parametrize("offset_ns", [3 * HOUR_NS, -48 * HOUR_NS, 5_000_000])
def test_a_server_sees_the_offset_and_then_the_right_time(busy: Server, offset_ns: int) -> None:
    """The process reads the planned offset, its monotonic clock stays right, and the heal restores everything."""
    clock = clock_of(busy)
    assert near(busy.offset_ns(), 0)
    clock.do_skew([(1000, offset_ns, 0)], ["realtime"])
    assert near(busy.offset_ns(), offset_ns)
    assert not kernels_bytes(busy.pid)
    (look,) = clock.do_read()
    for name, wanted in (("realtime", offset_ns), ("monotonic", 0)):
        assert look["readings"][name]["wanted_ns"] == wanted
        assert reads_offset(look, wanted, name)
    assert clock.restore() == ""
    assert near(busy.offset_ns(), 0)
    assert kernels_bytes(busy.pid)


def test_every_way_to_ask_for_the_time_is_skewed(start: Start) -> None:
    """clock_gettime, gettimeofday and time show the same skew. The monotonic clock is skewed only if asked for."""
    if shutil.which("perl") is None:
        pytest.skip("perl, which calls all three, is not installed")
    server = start(["perl", "-e", PERL])
    clock = clock_of(server)
    clock.do_skew([(1000, -HOUR_NS, 0)], ["realtime"])
    # Perl's times are floats, and time() lags by up to a second and a tick of the kernel.
    earliest = time.time_ns() - 1000
    earliest_monotonic = time.monotonic_ns() - 1000
    gettime, monotonic, timeofday, seconds = server.tells()
    assert earliest <= gettime + HOUR_NS <= time.time_ns()
    assert earliest <= timeofday + HOUR_NS <= time.time_ns()
    assert earliest - 1_050_000_000 <= seconds + HOUR_NS <= time.time_ns()
    assert earliest_monotonic <= monotonic <= time.monotonic_ns()
    clock.do_skew([(1000, HOUR_NS, 0)], ["monotonic"])
    gettime, monotonic, *_ = server.tells()
    assert earliest <= gettime <= time.time_ns()
    assert earliest_monotonic <= monotonic - HOUR_NS <= time.monotonic_ns()
    clock.restore()
    assert kernels_bytes(server.pid)


JAVA = """
public class Clocks {
    public static void main(String[] none) throws Exception {
        System.out.println("up");
        while (System.in.read() >= 0) {
            long monotonic, realtime;
            do { // again, if the thread lost its CPU between the two clocks
                monotonic = System.nanoTime();
                realtime = System.currentTimeMillis() * 1000000L;
            } while (System.nanoTime() - monotonic > 1000000L);
            System.out.println(realtime + " " + monotonic);
        }
    }
}
"""


def test_a_java_server_is_skewed_too(start: Start, tmp_path: Path) -> None:
    """A Java program with all its threads sees the offset, and survives the skew and the heal."""
    if shutil.which("java") is None:
        pytest.skip("java is not installed")
    (tmp_path / "Clocks.java").write_text(JAVA)
    argv = ["java", "-Xshare:auto", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", str(tmp_path / "Clocks.java")]
    try:
        server = start(argv)
    except AssertionError:
        pytest.skip("this java does not run a source file: it is no JDK")
    clock = clock_of(server)
    clock.do_skew([(1000, 24 * HOUR_NS, 0)], ["realtime"])
    assert near(server.offset_ns(), 24 * HOUR_NS, 5_000_000)
    clock.restore()
    assert near(server.offset_ns(), 0, 5_000_000)
    assert kernels_bytes(server.pid)


def test_a_drift_and_a_programme_of_steps_are_followed(busy: Server) -> None:
    """A drift grows by its rate. Each step lasts for its time, and the first follows the last."""
    clock = clock_of(busy)
    began = time.monotonic()
    clock.do_skew([(1000, 0, 0.5)], ["realtime"])
    skewed = time.monotonic()
    time.sleep(0.05)
    least = 0.5 * (time.monotonic() - skewed)
    told = busy.offset_ns() / 1e9
    assert least - 0.002 < told < 0.5 * (time.monotonic() - began) + 0.002
    clock.do_skew([(0.02, HOUR_NS, 0), (0.02, -HOUR_NS, 0), (0.02, 0, 0)], ["realtime"])
    seen: set[Any] = set()
    deadline = time.monotonic() + 5
    while len(seen) < 3 and time.monotonic() < deadline:
        clock.tick()
        seen.add(round(busy.offset_ns() / HOUR_NS))
    assert seen == {1, -1, 0}
    assert clock.restore() == ""


def test_without_zeros_the_section_headers_give_room(busy: Server) -> None:
    """If the vDSO has too few unused bytes, our code replaces its section headers, and the heal restores them."""
    own = VdsoImage.own()
    first_zero = len(own.original.rstrip(b"\0"))
    # On some kernels, the usual patch is already too long.
    too_long = X86_64.probe.ljust(len(own.original) - first_zero - (own.probe - own.payload) + 1, b"\0")
    image = VdsoImage(X86_64._replace(probe=too_long), own.original)
    assert image.payload < first_zero
    clock = clock_of(busy)
    clock.image = image
    clock.do_skew([(1000, HOUR_NS, 0)], ["realtime"])
    assert near(busy.offset_ns(), HOUR_NS)
    assert reads_offset(clock.do_read()[0], HOUR_NS)
    assert clock.restore() == ""
    assert kernels_bytes(busy.pid)
    assert near(busy.offset_ns(), 0)
    with pytest.raises(AgentRefusal) as caught:
        VdsoImage(X86_64._replace(code=bytes(1 << 20)), own.original)
    assert gives(caught.value, "vDSO", "room")


def test_what_cannot_be_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """Other processors, empty lists of steps, unknown clocks and impossible drifts are refused with a clear message."""
    clock = clock_of()
    for programme, clocks in (([], ["realtime"]), ([(1, 1, 0)], []), ([(1, 1, 0)], ["tai"])):
        with pytest.raises(AgentRefusal) as caught:
            clock.do_skew(programme, clocks)
        assert gives(caught.value, "realtime", "monotonic")
    with pytest.raises(AgentRefusal) as caught:
        clock.do_skew([(1, 0, -1)], ["realtime"])
    assert gives(caught.value, "drift")
    monkeypatch.setattr(platform, "machine", lambda: "riscv64")
    with pytest.raises(AgentRefusal) as caught:
        clock.do_skew([(1, 1, 0)], ["realtime"])
    assert gives(caught.value, "x86_64", "riscv64")
