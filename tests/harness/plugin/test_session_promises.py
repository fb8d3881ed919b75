"""A session's output begins with the promises."""

import re
from html import unescape

import pytest

from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.cluster.judging.promised import NOT_WITH_BUILT_IN
from kingslayer.harness.cluster.trial.run import promised
from kingslayer.harness.run.store import RunFolder
from kingslayer.primitives.lock import LOCK_EXCLUSION
from kingslayer.primitives.register import LINEARIZABLE
from kingslayer.promises import cluster
from kingslayer.reports.results import PromiseCell, PromiseGrid, PromiseRow, ReportLink, ResultsPage
from tests.harness.plugin.test_session_page import MEMORY, PAGE, REGISTER, status

pytest_plugins = ["pytester"]

REGISTERS = """
from dataclasses import replace
from kingslayer.clusters.systems.memory.system import Memory

class Registers(Memory):
    info = replace(Memory.info, available=True, survives=("kill",))

    def __init__(self, version="", options=None):
        super().__init__(version, options)
        self.facets = {"register": self.facets["register"]}
"""
MISSES_THE_FAILOVER = """
import pytest
from kingslayer.harness.cluster.judging.reached import Reached

@pytest.fixture(autouse=True)
def miss(monkeypatch):
    complete = Reached._complete
    monkeypatch.setattr(Reached, "_complete", lambda it, history: {} if it.facts.failover else complete(it, history))
"""


def summary(result):
    """Return the lines of the section "kingslayer"."""
    return result.stdout.str().partition("= kingslayer =")[2].splitlines()[1:]


def line_of(result, promise):
    (line,) = (line for line in summary(result) if f"  {promise.sentence}" in line)
    return line


def test_the_summary_and_the_page_begin_with_the_promises(pytester):
    """A user who selects one test is told what is left, and what the machine or the description cannot test."""
    result = pytester.runpytest("-v", *MEMORY, *REGISTER)
    assert result.ret == 0
    assert summary(result)[0] == line_of(result, LINEARIZABLE)
    assert re.fullmatch(r"held .* \d+ times .* pause", summary(result)[0])
    for promise, word in ((cluster.POWER, "disk"), (cluster.FAILOVER, NOT_WITH_BUILT_IN), (LOCK_EXCLUSION, "lock")):
        assert re.match(rf"not tested .*: .*{word}", line_of(result, promise))

    page = PAGE.read_text()
    assert page.index(LINEARIZABLE.sentence) < page.index('id="tested"')
    assert cluster.AVAILABILITY.sentence not in page


def test_a_broken_promise_comes_first_on_the_page_and_links_to_its_proof(pytester):
    """The terminal names the anomaly."""
    result = pytester.runpytest("-v", *MEMORY, *REGISTER, "--cluster-option=bug=stale-reads")
    assert re.match("broken .*stale read", line_of(result, LINEARIZABLE))
    top, _, grid = PAGE.read_text().partition('id="promises"')
    assert re.search(r'invalid" href="\S+report\.html.*>stale read<', top)
    assert "kingslayer shrink" in top
    first = re.search('<a class="pill .*?</a>', grid)[0]
    assert re.search(r'invalid" href="\S+report\.html.*>broken<', first)


def test_a_cell_of_the_grid_has_its_count_and_an_example(pytester):
    """The example names the fault between a write and a read, and links to that part of the report."""
    pytester.runpytest("-v", *MEMORY, *REGISTER)
    (verdict,) = pytester.path.glob("store/memory*/*/verdict.json")
    stored = RunFolder(verdict.parent).summary().evidence[LINEARIZABLE.name]["pause"]

    row = unescape(PAGE.read_text()).partition(LINEARIZABLE.sentence)[2].partition("</tr>")[0]
    _, _, cell = row.split('<td class="cell"')
    assert f">{stored.times:,}</button>" in cell
    assert re.findall("<li>(.*?)</li>", cell) == [*stored.example]
    assert f"report.html#from={stored.from_s}&to={stored.to_s}" in cell


def test_an_example_in_the_grid_stays_text():
    """An example stays text although it quotes what a server answered."""
    markup = '"><img src=x>'
    label = ReportLink(markup, "valid", "")
    row = PromiseRow(label, [markup], markup, [PromiseCell(label, markup, [markup])])
    assert "<img" not in ResultsPage(promises={markup: PromiseGrid({markup: [markup]}, {markup: [row]})}).html()


def test_the_summary_quotes_errors_without_a_fault(pytester):
    """The run is valid, so nothing else would show them."""
    result = pytester.runpytest("-v", *MEMORY, *REGISTER, "--cluster-system=tests.checkers.test_failures:Erring")
    assert result.ret == 0
    assert any("500 RuntimeError" in line for line in summary(result))


def test_try_lists_what_a_description_promises(tmp_path):
    """A key withdraws its promise, and a single node has no promises of replicas."""
    (file := tmp_path / "kingslayer.toml").write_text(
        'survives = ["kill"]\n[server]\nstart = "true"\nready = 7000\n[client]\nport = 7000\n'
        '[client.register]\nread = { request = "GET /{key}", no = 404 }\nwrite = "PUT /{key}/{value}"\n'
    )

    def made(config):
        return [origin.promise for origin in promised(config) if origin.is_made]

    usual = [cluster.RECOVERY, cluster.LIVENESS, cluster.NO_CRASH]
    assert made(configure(str(file), {"nodes": 1})) == [LINEARIZABLE, cluster.CRASH, *usual]
    assert cluster.REMOVAL not in made(configure(str(file), {"nodes": 3}))  # it has no [members]

    joining = file.read_text().replace("ready =", 'join = "true"\nready =')
    joining += '[members]\nlist = "GET /members"\nremove = "DELETE /members/{member.name}"\n'
    (by_itself := tmp_path / "by_itself.toml").write_text(joining)
    (added := tmp_path / "added.toml").write_text(joining + 'add = "PUT /members/{member.name}"\n')
    assert cluster.REMOVAL not in made(configure(str(by_itself), {"nodes": 3}))
    assert cluster.REMOVAL in made(configure(str(added), {"nodes": 3}))


@pytest.mark.parametrize(
    ("is_reached", "words", "exit_code"),
    [
        (True, (), 0),
        (False, (), 1),
        (False, ("-n2",), 1),
        (False, ("-k", "leader"), 0),
        (False, ("--cluster-rate=50",), 0),
    ],
)
def test_a_whole_suite_fails_if_a_situation_never_arises(pytester, is_reached, words, exit_code):
    """No test fails. A user who has narrowed the suite is only told."""
    pytester.makepyfile(registers=REGISTERS)
    if not is_reached:
        pytester.makeconftest(MISSES_THE_FAILOVER)
    result = pytester.runpytest("-v", "--cluster=3", "--cluster-system=registers:Registers", "--cluster-seed=1", *words)

    assert "failed" not in result.parseoutcomes()
    assert (result.ret, status()[1]) == (exit_code, "failed" if exit_code else "passed")
    assert line_of(result, cluster.AVAILABILITY).startswith("held" if is_reached else "not tested")
