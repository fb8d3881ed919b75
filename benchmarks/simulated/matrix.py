"""Correct and broken servers of every facet, under circumstances that must not change their verdict.

    python -m benchmarks.simulated.matrix 1000

Hypothesis draws a server, a bug or none, and the circumstances. Each draw is a whole run in virtual time. A bug that
took effect is never VALID or a skip, if the description can show it. A correct server is never INVALID, and is VALID in
at least VALID_SHARE of the draws with enough clients. A further quarter of that number of draws has heavy servers.
"""

import asyncio
import itertools
import signal
import sys
import tempfile
from collections import Counter
from contextlib import aclosing, nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from kingslayer import Definite, Indefinite, NodeDigest, NodeStatus, workloads
from kingslayer.api.errors import ContractError
from kingslayer.api.nodes import ServerEnd
from kingslayer.clusters.systems.memory.machine import MemoryMachine
from kingslayer.clusters.systems.memory.system import Memory
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.session.suite.planned_run import RATE
from kingslayer.history.causes import Cause
from kingslayer.options.config import ADAPTABLE, RunConfig
from tests.harness.cluster.driving.test_progress import fault
from tests.harness.plain_services import FORMS, Plain
from tests.support.simulated.heavy import Weight, adapting

VALID_SHARE = 0.95
WORKLOADS = {"tasks": "task-claim", "leases": "lease"}
SERVERS = [*workloads.WORKLOADS, *FORMS]
"""The workloads of the system `memory`, which has every optional part, and the small services that lack some."""
BUGS = (
    *("refuses changes", "hangs on changes", "forgets", "never ready", "mute node"),
    *("aborts", "panics", "diverges", "lags", "private keys", "drops", "keeps holds"),
)
CHANGES = {"write", "cas", "put", "delete", "acquire", "try_acquire", "campaign", "grant", "submit", "enqueue"}
NOISE = (
    "bind: address already in use, retrying",
    "scheduler: loaded queue snapshot, 0 jobs due",
    "WARN handled java.io.IOException: Connection reset by peer",
    "client sent 'panic: not really'",
)


@dataclass(frozen=True)
class Draw:
    """One cell of the matrix."""

    server: str
    bug: str = ""
    latency_s: float = 0.0
    followers: str = "forward"
    has_earlier_restart: bool = False
    harmless_fault: str = ""
    is_noisy: bool = False
    has_fixed_times: bool = True
    has_status: bool = True
    has_digest: bool = True
    clients: int = 8
    seed: int = 1
    has_own_counters: bool = False
    weight: str = ""

    @property
    def workload(self):
        """The workload that fits the server."""
        facet = FORMS[self.server][0] if self.server in FORMS else self.server
        return WORKLOADS.get(facet, facet)

    @property
    def can_show(self):
        """Whether anything that the description promises or reports contradicts the bug."""
        features = FORMS[self.server][1] if self.server in FORMS else None
        is_transient = bool(features and features.needs_connection)
        match self.bug:
            case "diverges":
                return self.has_digest
            case "lags":
                return self.has_status
            case "forgets":  # nothing is promised about a hold that a restart or its short time to live may end
                is_brief = features and (features.ttl_s or 60) < 60 and self.workload in ("lock", "election")
                return not (is_transient or is_brief or self.server in ("bare queue", "at most once"))
            case "mute node":  # a deposed leader may answer as little as the followers did
                return self.followers != "unlisted status" and self.clients > 2
            case "drops":
                return self.server not in ("bare queue", "at most once")
        return True


CIRCUMSTANCES = {
    "server": SERVERS,
    "latency_s": (0.0, 0.03, 0.3, 1.2),
    "followers": ("forward", "redirect", "unlisted status"),
    "harmless_fault": ("", "pause", "partition"),
    "clients": (8, 12, 6, 1),
    "seed": range(1, 10**6),
    **dict.fromkeys(("has_earlier_restart", "is_noisy", "has_fixed_times", "has_status", "has_digest"), (False, True)),
}


COLD, SLOW, LONG = "cold start", "ten a second", "leases of a minute"
HEAVY = {"weight": (COLD, SLOW, LONG), "latency_s": (0.0, 0.03), "clients": (20,)}
"""The circumstances of a heavy server. Its run has the load of the suite, which adapts as in real time."""
WEIGHTS = {COLD: {"cost_s": 0.2, "delay_s": 1.5, "until_s": 5.0}, SLOW: {"cost_s": 0.1}}


def draws(bugs, circumstances):
    """Return the strategy of draws with one of these bugs.

    Hypothesis draws one seed for all fields. Field by field, it would spend most draws on near copies of earlier ones.
    """
    choices = CIRCUMSTANCES | circumstances | {"bug": bugs}
    return st.randoms(use_true_random=True).map(
        lambda random: Draw(**{name: random.choice(values) for name, values in choices.items()})
    )


class _Client:
    def __init__(self, system, node, facet, number):
        self._system, self._node, self._facet, self._number = system, node, facet, number

    def __getattr__(self, name):
        method = getattr(self._facet, name)
        if name in ("open", "close") or not callable(method):
            return method
        if name == "watch":
            return lambda *args: self._system.stream(self._node, method, *args)
        return lambda *args: self._system.call(self._node, self._number, name, method, *args)


class Circumstances:
    """Adds the bug and the circumstances of `draw` to a system. Most bugs begin when the victim restarts."""

    draw = last = None

    def __init__(self, *args):
        super().__init__(*args)
        self._followers = "redirect" if self.draw.followers == "redirect" else "forward"
        Circumstances.last, numbers = self, itertools.count()
        self.victim, self.has_taken_effect, self.changes, self.stuck_at = None, False, 0, None

        self._weight = Weight(**WEIGHTS.get(self.draw.weight, {}))

        def wrapped(make):
            return lambda node, options: _Client(self, node, make(node, options), next(numbers))

        self.facets = {name: wrapped(make) for name, make in self.facets.items()}

    def errs(self, bug, is_due=True):
        """Return whether this is the server's bug and its moment, and note that it took effect."""
        is_so = self.draw.bug == bug and bool(is_due)
        self.has_taken_effect |= is_so
        return is_so

    async def boot(self, nodes):
        self.nodes = nodes
        await super().boot(nodes)

    async def start(self, node):
        is_first = node.starts and self.victim is None and (node.name == "n3" or not self.draw.has_fixed_times)
        if is_first:
            self.victim, self.stuck_at, self.started_s = node, self.changes, asyncio.get_running_loop().time()
        if self.errs("forgets", is_first):
            self._replicas.install(MemoryMachine(self._random))
            if isinstance(self, Plain):
                self.service.rows.clear()
        await super().start(node)
        self.chatter(node)
        if self.errs("panics", is_first):
            node.log("panic: log entry not found\n\ngoroutine 7 [running]:\nmain.apply()")

    def chatter(self, node):
        for line in NOISE if self.draw.is_noisy and node.running else ():
            node.log(line)

    async def ready(self, node):
        return not self.errs("never ready", node is self.victim) and await super().ready(node)

    def applied(self, node):
        return (
            self.stuck_at if self.errs("lags", node is self.victim and self.changes > self.stuck_at) else self.changes
        )

    async def status(self, node):
        if self._random.random() < 0.3:
            self.chatter(node)
        own = 1000 * int(node.name[1:]) * (self.draw.has_own_counters and not self.draw.has_digest)
        return NodeStatus((await super().status(node)).role, revision=self.applied(node) + own)

    async def digest(self, node, at):
        await super().digest(node, at)
        return NodeDigest(self.changes, "wrong" if self.errs("diverges", node is self.victim) else f"h{self.changes}")

    async def hang_if_silent(self, is_victim):
        if self.errs("mute node", is_victim) or self.errs("never ready", is_victim):
            await asyncio.sleep(3600)

    async def stream(self, node, method, *args):
        await self.hang_if_silent(self.victim is not None and node.name == self.victim.name)
        async with aclosing(method(*args)) as events:
            async for event in events:
                yield event

    async def call(self, node, client, name, method, *args):
        draw, is_victim = self.draw, self.victim is not None and node.name == self.victim.name
        is_change = name in CHANGES or (name == "transact" and any(map(_writes, args[0])))
        await asyncio.sleep(draw.latency_s * self._random.uniform(0.4, 0.6))
        await self.hang_if_silent(is_victim)
        if draw.followers == "unlisted status" and self._replica(self._machine(node)).role != "leader":
            await asyncio.sleep(0.02)
            raise Indefinite("status 503")
        if draw.weight in WEIGHTS:
            await self._weight.wait()
        if self.errs("refuses changes", self.victim and is_change):
            raise Definite("leadership transfer in progress")
        if self.errs("keeps holds", self.victim and name in ("release", "resign")):
            raise Indefinite("status 500")
        if self.errs("hangs on changes", self.victim and is_change):
            await asyncio.sleep(3600)
        if self.errs("private keys", draw.workload in ("register", "lock", "election") and isinstance(args[0], str)):
            args = (f"{args[0]} of {client}", *args[1:])
        if self.errs("drops", name in ("submit", "enqueue") and self.changes % 3 == 1):
            self.changes += 1
            return 10**6 + self.changes
        answer = await method(*args)
        self.changes += is_change
        if self.errs("aborts", is_victim and self.victim.starts == 2 and self.victim.running):
            asyncio.get_running_loop().call_later(0.2, self._abort)
        await asyncio.sleep(draw.latency_s * self._random.uniform(0.4, 0.6))
        return answer

    def _abort(self):
        if self.victim.running and self.victim.starts == 2:
            said = "\n".join(NOISE) * self.draw.is_noisy
            ended_s = asyncio.get_running_loop().time()

            async def ends():
                ago_ns = int((asyncio.get_running_loop().time() - ended_s) * 1e9)
                return [ServerEnd(ago_ns, -signal.SIGABRT, lived_ns=int((ended_s - self.started_s) * 1e9), output=said)]

            self.victim.ends = ends
            self.victim._become("dead")
            self.has_aborted = True

    def _machine(self, node):
        return next(each for each in self.nodes if each.name == node.name)


def _writes(part):
    return part[0] != "r" if isinstance(part, list | tuple) else type(part).__name__ in ("Put", "Delete")


Drawn = None
"""The system of the current draw. The harness finds it by this name."""


def run(draw, folder):
    """Return the summary of a draw, and whether its bug took effect."""
    one = 'target = "one", nodes = ["%s"]'
    faults = fault(at=1, lasts=0.4, params=one % "n2") * draw.has_earlier_restart
    if draw.harmless_fault:
        params = one % "n2" if draw.harmless_fault == "pause" else 'shape = "one", order = ["n2", "n1", "n3"]'
        faults += fault(draw.harmless_fault, at=2, lasts=0.5, params=params)
    (folder / "faults.toml").write_text(faults + fault(at=3, lasts=0.5, params=one % "n3"))
    families = tuple(filter(None, ("kill", draw.harmless_fault)))
    ttl = {"lock": "ttl_s", "election": "ttl_s", "task-claim": "timeout"}.get(draw.workload)
    longer = {ttl: "6"} if ttl and draw.latency_s > 1 else {}  # a hold that ends on its way to the client shows nothing
    config = RunConfig(
        system="benchmarks.simulated.matrix:Drawn",
        backend="simulated",
        nodes=3,
        workload=draw.workload,
        nemesis=(str(folder / "faults.toml"),) if draw.has_fixed_times else families,
        interval_s=2.0,
        time_limit_s=6.0 + 12 * draw.latency_s,
        op_timeout_s=1.0 + 2 * draw.latency_s,
        rate=30.0,
        concurrency=draw.clients,
        seed=draw.seed,
        options=longer | ({"form": draw.server} if draw.server in FORMS else {}),
    )
    if draw.weight:
        config = replace(config, rate=RATE, adapts=ADAPTABLE)
    if draw.weight == LONG and ttl:
        config = replace(config, options=config.options | {ttl: "60"})
    lacking = {name: None for name, has in (("status", draw.has_status), ("digest", draw.has_digest)) if not has}
    global Drawn
    Drawn = type("Drawn", (Circumstances, Plain if draw.server in FORMS else Memory), {"draw": draw, **lacking})
    with adapting() if draw.weight else nullcontext():
        summary = testbeds.run(config, folder / "store", has_report=False).summary
    system = Circumstances.last
    return summary, getattr(system, "has_aborted", False) if draw.bug == "aborts" else system.has_taken_effect


def outcome(draw, folder):
    """Run a draw. Return what it counts as, and what is wrong with its verdict, if anything."""
    try:
        summary, has_taken_effect = run(draw, folder)
    except ContractError as error:  # a server that has forgotten its leases gives out an id again
        if not Circumstances.last.has_taken_effect:
            raise
        return "broken, error", "", str(error)
    said = [*(each.summary for each in summary.anomalies), *(each.why for each in summary.checks if each.is_missing)]
    why = f"{summary.verdict}: {'; '.join(said[:2])}"
    if not has_taken_effect:
        kind = f"correct, {summary.verdict}" if draw.clients > 1 else "correct, one client"
        return kind, why if summary.verdict == "invalid" else "", why
    if not draw.can_show:
        return "broken, cannot show", "", why
    has_passed = summary.verdict == "valid" or summary.cause is Cause.FAULT_MISSED
    return f"broken, {summary.verdict}", why if has_passed else "", why


def play(count, first_seed=0, tell=lambda text: None, *, is_heavy=False):
    """Run `count` draws, half of them of correct servers. Return their outcomes, and those with a wrong verdict."""
    outcomes, wrong = Counter(), []
    for number, bugs in enumerate(([""], BUGS)):

        @seed(first_seed + number)
        @settings(
            max_examples=count // 2,
            database=None,
            deadline=None,
            phases=[Phase.generate],
            suppress_health_check=[*HealthCheck],
        )
        @given(draws(bugs, HEAVY if is_heavy else {}))
        def one(draw):
            with tempfile.TemporaryDirectory() as folder:
                kind, mistake, why = outcome(draw, Path(folder))
            outcomes[kind] += 1
            if mistake:
                wrong.append(f"{draw}: {mistake}")
            if mistake or kind in ("correct, unknown", "correct, error"):
                tell(f"{'WRONG' if mistake else 'not valid'} {draw}: {why}")

        one()
    return outcomes, wrong


def valid_share(outcomes):
    """Return the share of VALID among the correct servers with enough clients."""
    return outcomes["correct, valid"] / sum(outcomes[f"correct, {each}"] for each in ("valid", "unknown", "error"))


if __name__ == "__main__":
    from tests.support.simulated import matrix  # the harness imports the systems under this name

    count, *first_seed = map(int, sys.argv[1:])
    has_failed = False
    for is_heavy in (False, True):
        tell = partial(print, flush=True)
        found, mistakes = matrix.play(count // 4 if is_heavy else count, *first_seed, tell=tell, is_heavy=is_heavy)
        print("heavy servers:" if is_heavy else "usual servers:")
        print(*(f"{times:5} {kind}" for kind, times in sorted(found.items())), sep="\n")
        print(f"wrong verdicts: {len(mistakes)}; VALID for correct servers: {valid_share(found):.1%}")
        has_failed |= bool(mistakes) or valid_share(found) < VALID_SHARE
    sys.exit(has_failed)
