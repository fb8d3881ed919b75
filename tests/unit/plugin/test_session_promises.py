"""A session's output begins with the promises."""

import re

from kingslayer.harness.subjects.cluster.configure import configure
from kingslayer.harness.trial.run import promised
from kingslayer.promises import cluster, data, holds
from tests.unit.plugin.test_session_page import MEMORY, PAGE, REGISTER

pytest_plugins = ["pytester"]


def summary(result):
    """Return the lines of the section "kingslayer"."""
    return result.stdout.str().partition("= kingslayer =")[2].splitlines()[1:]


def line_of(result, promise):
    (line,) = (line for line in summary(result) if f"  {promise.sentence}" in line)
    return line


def test_the_summary_and_the_page_begin_with_the_promises(pytester):
    """A user who selects one test is told what is left, and what the machine or the description cannot test."""
    result = pytester.runpytest(*MEMORY, *REGISTER)
    assert result.ret == 0
    assert summary(result)[0] == line_of(result, data.LINEARIZABLE)
    assert re.fullmatch(r"held .* \d+ times .* pause", summary(result)[0])
    for promise, word in ((cluster.POWER, "disk"), (cluster.FAILOVER, "available"), (holds.LOCK_EXCLUSION, "lock")):
        assert re.match(rf"not tested .*: .*{word}", line_of(result, promise))

    page = PAGE.read_text()
    assert page.index(data.LINEARIZABLE.sentence) < page.index('id="tested"')
    assert cluster.AVAILABILITY.sentence not in page


def test_a_broken_promise_comes_first_on_the_page_and_links_to_its_proof(pytester):
    """The terminal names the anomaly."""
    result = pytester.runpytest(*MEMORY, *REGISTER, "--cluster-option=bug=stale-reads")
    assert re.match("broken .*stale read", line_of(result, data.LINEARIZABLE))
    first = re.search('<a class="pill .*?</a>', PAGE.read_text())[0]
    assert re.search(r'invalid" href="\S+report\.html.*>broken<', first)


def test_the_summary_quotes_errors_without_a_fault(pytester):
    """The run is valid, so nothing else would show them."""
    result = pytester.runpytest(*MEMORY, *REGISTER, "--cluster-system=tests.unit.checkers.test_failures:Erring")
    assert result.ret == 0
    assert any("500 RuntimeError" in line for line in summary(result))


def test_try_lists_what_a_description_promises(tmp_path):
    """A key withdraws its promise, and a single node has no promises of replicas."""
    (file := tmp_path / "kingslayer.toml").write_text(
        'survives = ["kill"]\n[server]\nstart = "true"\nready = 7000\n[client]\nport = 7000\n'
        '[client.register]\nread = { request = "GET /{key}", no = 404 }\nwrite = "PUT /{key}/{value}"\n'
    )
    usual = [cluster.RECOVERY, cluster.LIVENESS, cluster.NO_CRASH]
    assert [*promised(configure(str(file), {"nodes": 1}))] == [data.LINEARIZABLE, cluster.CRASH, *usual]
