"""The agent's pure functions, which read /proc and iptables, and the parts that it offers."""

from __future__ import annotations

import ast
import inspect
from importlib import import_module
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.api.parts import PARTS
from kingslayer.clusters.agent import firewall, processes
from kingslayer.clusters.agent.firewall import CUT
from kingslayer.clusters.agent.machine import Part

ADDRESSES = st.lists(st.ip_addresses(v=4).map(str), unique=True)


@given(name=st.text(max_size=15), state=st.sampled_from("RSDTtZX"), parent=st.integers(0, 2**22))
def test_a_stat_line_is_read_whatever_the_process_is_called(name: str, state: str, parent: int) -> None:
    """Brackets, spaces and line ends in a process's name do not shift the fields."""
    assert processes.parse_stat(f"17 ({name}) {state} {parent} 17 17 0 -1 4194560") == (parent, state)


def test_descendants_are_all_below_and_nobody_else() -> None:
    """Children of children are descendants. The root and its siblings are not."""
    table = {1: 0, 2: 1, 3: 2, 4: 3, 5: 1, 6: 99}
    assert processes.descendants(2, table) == {3, 4}
    assert processes.descendants(1, table) == {2, 3, 4, 5}
    assert processes.descendants(6, table) == set()


@pytest.mark.parametrize(
    ("states", "verdict"),
    [
        ("TTT", "paused"),
        ("TTS", "running"),
        ("TtT", "running"),  # a debugger's stop is not ours
        ("TDT", "running"),  # a thread in the kernel has not stopped yet
        ("ZTT", "paused"),  # the first thread has ended, the others are stopped
        ("Z", "running"),  # dead only once it was reaped
        ("", "running"),
    ],
)
def test_a_server_is_paused_only_if_every_living_thread_is_stopped(states: str, verdict: str) -> None:
    """If one thread is not stopped, the server is running."""
    assert processes.judge(list(states)) == verdict


@given(sources=ADDRESSES.filter(bool), hooked=st.booleans())
def test_the_firewall_gets_the_full_set_in_our_chain_alone(sources: list[str], hooked: bool) -> None:
    """The script empties our chain, drops each source once, and changes INPUT only to link our chain."""
    rules = [f"-s {source}/32 -j DROP" for source in sources]
    lines = firewall.restore_script({CUT: rules}, {CUT} if hooked else set()).splitlines()
    assert lines[:2] == ["*filter", f":{CUT} - [0:0]"]
    assert lines[-1] == "COMMIT"
    assert [line for line in lines if "INPUT" in line] == [f"-I INPUT -j {CUT}"] * (not hooked)
    drops = [line for line in lines if line.endswith("-j DROP")]
    assert drops == [f"-A {CUT} -s {source}/32 -j DROP" for source in sources]
    assert len(lines) == 3 + (not hooked) + len(sources)


def test_a_chain_without_rules_is_taken_away() -> None:
    """The script unlinks and deletes a chain without rules if it exists, and does not mention others."""
    script = firewall.restore_script({CUT: [], "KINGSLAYER-TO": []}, {"KINGSLAYER-TO"})
    assert script.splitlines()[1:-1] == [
        ":KINGSLAYER-TO - [0:0]",
        "-D OUTPUT -j KINGSLAYER-TO",
        "-X KINGSLAYER-TO",
    ]


@given(counts=st.dictionaries(st.ip_addresses(v=4).map(str), st.integers(0, 2**40)))
def test_the_kernels_listing_gives_each_source_its_packets(counts: dict[str, int]) -> None:
    """The counters are returned by source. Other rules and chains are ignored."""
    rules = [f"-A {CUT} -s {source}/32 -c {count} {count * 60} -j DROP" for source, count in counts.items()]
    foreign = [
        f"-N {CUT}",
        "-A INPUT -s 9.9.9.9/32 -c 1 60 -j DROP",
        f"-A {CUT} -s 8.8.8.8/32 -c 1 60 -j ACCEPT",
    ]
    assert firewall.parse_dropped("\n".join([*foreign, *rules]), CUT) == counts


@given(text=st.text())
def test_only_an_address_becomes_part_of_a_rule(text: str) -> None:
    """Only an IPv4 address in its usual form is accepted."""
    try:
        assert firewall.address(text) == text
    except processes.AgentRefusal:
        return
    assert all(0 <= int(number) <= 255 for number in text.split("."))


@pytest.mark.parametrize("path", sorted(Path(processes.__file__).parent.glob("*.py")), ids=lambda path: path.name)
def test_the_agent_needs_nothing_but_python_3_9(path: Path) -> None:
    """Every file of the agent parses as Python 3.9. test_layers.py checks its imports."""
    tree = ast.parse(path.read_text(), feature_version=(3, 9))

    # The rest of the source passes keywords to these functions, which needs Python 3.10.
    newer = {("zip", "strict"), ("dataclass", "slots"), ("dataclass", "kw_only")}
    calls = [node for node in ast.walk(tree) if isinstance(node, ast.Call)]
    assert not newer & {(ast.unparse(call.func), keyword.arg) for call in calls for keyword in call.keywords}


@pytest.mark.parametrize("name", PARTS)
def test_the_agent_has_every_part_of_a_node(name: str) -> None:
    """For each part the agent has a file and a class of its name, with the protocol's methods and arguments."""
    module = import_module(f"kingslayer.clusters.agent.{name}")
    part, protocol = getattr(module, PARTS[name].__name__), PARTS[name]
    assert issubclass(part, Part)
    declared = {method for method in dir(protocol) if not method.startswith("_")}
    assert {method.removeprefix("do_") for method in dir(part) if method.startswith("do_")} == declared
    for method in declared:
        arguments = inspect.signature(getattr(protocol, method)).parameters
        assert list(inspect.signature(getattr(part, f"do_{method}")).parameters) == list(arguments)


@pytest.mark.parametrize(
    ("chain", "table", "link"),
    [
        (firewall.RELAYED, "*nat", "-I PREROUTING"),
        (firewall.QUERIES, "*filter", "-A OUTPUT"),
        (firewall.SHAPE, "*filter", "-A INPUT"),
    ],
)
def test_a_chain_is_linked_in_its_table_and_a_queue_comes_last(chain: str, table: str, link: str) -> None:
    """A packet that passes a queue skips any later rule."""
    lines = firewall.restore_script({chain: ["-j RETURN"]}, set()).splitlines()
    assert (lines[0], lines[2]) == (table, f"{link} -j {chain}")


def test_dropped_packets_are_counted_by_source_or_by_target() -> None:
    """Rules of other chains, and those that drop nothing, do not count."""
    rules = [
        f"-N {CUT}",
        f"-A {CUT} -s 10.0.0.1/32 -c 3 180 -j DROP",
        f"-A {CUT} -d 10.0.0.2/32 -c 4 240 -j DROP",
        f"-A {CUT} -s 10.0.0.3/32 -c 5 300 -j ACCEPT",
        "-A INPUT -s 10.0.0.4/32 -c 6 360 -j DROP",
    ]
    assert firewall.parse_dropped("\n".join(rules), CUT) == {"10.0.0.1": 3}
    assert firewall.parse_dropped("\n".join(rules), CUT, "-d") == {"10.0.0.2": 4}
