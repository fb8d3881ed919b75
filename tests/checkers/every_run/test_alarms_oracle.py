"""The checkers of logs and of ends, against a model that follows each server through a random run.

The checkers reason backwards from times and offsets. The model goes forwards, and knows what each server has met.
"""

from __future__ import annotations

import signal
from collections import Counter

from hypothesis import example, given
from hypothesis import strategies as st

from kingslayer.checkers.every_run.log_patterns import LogPatterns
from kingslayer.checkers.every_run.server_ends import ServerEnds
from kingslayer.history.op import ENDED, LOG
from kingslayer.platforms.signals import SIGKILL
from tests.checkers.histories import NO_CALL, SECOND_NS, Did, fault, history

NODES = ("n1", "n2")
STOPPING = ("fails-calls", "fails-disk", "limits-memory", "signals")
DAMAGE = "damages-data"
LETS_EXIT = ("replaces-node",)
LINE_BYTES = 10
AFTER_THE_RUN = 1000
PANIC = {"pattern": "panic", "place": "", "is_own": False, "shortage": ""}

nodes, rarely = st.sampled_from(NODES), st.sampled_from([False, False, False, True])
lines = st.fixed_dictionaries(
    {
        "pattern": st.sampled_from(["panic", "corruption", "data race"]),
        "place": st.sampled_from(["", "apply"]),
        "is_own": st.booleans(),
        "shortage": rarely.map(lambda is_so: "no space left" * is_so),
    }
)
effects = st.sampled_from([*STOPPING, DAMAGE, *LETS_EXIT, "pauses", "cuts-links"])
codes = st.sampled_from([0, 2, 128 + SIGKILL, -signal.SIGABRT, -signal.SIGSEGV, -SIGKILL])
steps = st.one_of(
    st.tuples(st.just("inject"), st.sets(nodes, min_size=1).map(sorted), effects),
    st.tuples(st.just("heal"), st.integers(0, 2), st.booleans()),
    st.tuples(st.just("log"), nodes, lines),
    st.tuples(st.just("end"), nodes, codes, rarely, rarely, rarely),
)


class Server:
    """A server process, with the effects that it has met since it started."""

    def __init__(self, born: float, met: set[str]) -> None:
        self.born, self.met, self.alarm = born, met, ""


class Model:
    """Plays a run, writes its events, and notes what no fault explains."""

    def __init__(self) -> None:
        self.now = 0
        self.parts: list[Did] = []
        self.servers = {node: Server(0, set()) for node in NODES}
        self.sizes = dict.fromkeys(NODES, 0)
        self.active: dict[int, tuple[list[str], str]] = {}
        self.excusing: dict[int, tuple[list[str], str]] = {}  # until a heal restarts the servers
        self.faults = 0
        self.alarms: dict[tuple[str, str, str], str] = {}  # the first line, by node, pattern and place
        self.crashes: dict[tuple, int] = {}  # the time of the first one, by node, code and kind of message

    def inject(self, hit: list[str], effect: str) -> None:
        self.faults += 1
        self.active[self.faults] = self.excusing[self.faults] = hit, effect
        for node in hit:
            self.servers[node].met.add(effect)
        inject, _ = fault("some", self.now, self.now, hit, self.faults)
        value = inject.value | {"effects": [effect]}
        self.parts.append(inject._replace(value=value, answer=value | self._sizes(hit)))

    def heal(self, choice: int, restarts: bool) -> None:
        if not self.active:
            return
        hit, _ = self.active.pop(number := list(self.active)[choice % len(self.active)])
        _, heal = fault("some", self.now, self.now, hit, number)
        self.parts.append(heal._replace(answer={"evidence": self._sizes(hit) if restarts else {}}))
        for node in hit if restarts else ():
            self.excusing.pop(number, None)
            self._restart(node)

    def log(self, node: str, line: dict) -> None:
        text = self.servers[node].alarm = f"alarm at {self.now}"
        self._record(LOG, node, line | {"log": "server.log", "line": text, "at": self.sizes[node]})
        self.sizes[node] += LINE_BYTES
        excuses = ("fails-calls", DAMAGE) if line["is_own"] else (*STOPPING, DAMAGE) * (line["pattern"] != "data race")
        if not line["shortage"] and effects_on(node, self.excusing).isdisjoint(excuses):
            self.alarms.setdefault((node, line["pattern"], line["place"]), text)

    def end(self, node: str, code: int, is_by_design: bool, blames_machine: bool, follows_alarm: bool) -> None:
        server = self.servers[node]
        alarm = server.alarm if follows_alarm else ""
        value = {"time_ns": self.now * SECOND_NS, "code": code, "born_ns": round(server.born * SECOND_NS)}
        value |= {"alarm": alarm, "shortage": "no space left" * blames_machine, "is_excused": is_by_design}
        self._record(ENDED, node, value)
        may_stop = not server.met.isdisjoint((*STOPPING, DAMAGE))
        may_exit = code >= 0 and not effects_on(node, self.active).isdisjoint(LETS_EXIT)
        is_told_by_alarm = alarm and code != -signal.SIGSEGV  # a server may survive a panic, and fault later
        is_explained = may_stop or may_exit or blames_machine or code == 128 + SIGKILL or is_told_by_alarm
        fails_unprovoked = code != 128 + SIGKILL and not self.faults and not blames_machine
        if not is_by_design and code != -SIGKILL and (fails_unprovoked or not is_explained):
            self.crashes.setdefault((node, code, bool(alarm)), value["time_ns"])
        self._restart(node)

    def _restart(self, node: str) -> None:
        self.servers[node] = Server(self.now + 0.5, effects_on(node, self.active))

    def _sizes(self, hit: list[str]) -> dict:
        return {"logs": {f"{node}/server.log": self.sizes[node] for node in hit}}

    def _record(self, f: str, node: str, value: dict) -> None:
        self.parts.append(Did(f, answer=value, begin=NO_CALL, end=AFTER_THE_RUN, process=f"{f}:{node}", node=node))


def effects_on(node: str, faults: dict[int, tuple[list[str], str]]) -> set[str]:
    return {effect for hit, effect in faults.values() if node in hit}


@given(st.lists(steps, min_size=4, max_size=14))
@example([("inject", ["n1"], "pauses"), ("log", "n1", PANIC), ("end", "n1", -signal.SIGSEGV, False, False, True)])
def test_the_anomalies_are_what_no_fault_explains(run: list[tuple]) -> None:
    """Each node has one for its first such end of each kind, and for its first such line of each pattern and place."""
    model = Model()
    for name, *arguments in run:
        model.now += 1
        getattr(model, name)(*arguments)
    told = history(model.parts)

    def witnesses(checker, field: str) -> Counter:
        ops = (told.events[each.witness[0]] for each in checker.check(told).anomalies)
        return Counter((op.node, op.value[field]) for op in ops)

    alarms = [(node, line) for (node, _, _), line in model.alarms.items()]
    assert witnesses(LogPatterns(), "line") == Counter(alarms)
    assert witnesses(ServerEnds(), "time_ns") == Counter((node, ns) for (node, *_), ns in model.crashes.items())
