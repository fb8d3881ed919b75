"""Writes what a server does with its holds as the history of a lock, an election, a claim or a user's primitive."""

from benchmarks.generated.weaker import entries_in
from kingslayer import Features, judge, workloads
from kingslayer.checkers.own.checker import OwnPromise
from kingslayer.contract.terms import Contract
from kingslayer.history.op import NEMESIS
from kingslayer.primitives.registry import resolve
from kingslayer.primitives.signatures import NUMBER
from kingslayer.promises import cluster
from kingslayer.promises.standing import PromiseRun, promise_broken_by
from tests.checkers.histories import Did, history
from tests.support.generated.raft_service.seat import seat
from tests.support.generated.servers import WORKLOADS

FACETS = ("lock", "election", "tasks", "seat")
FEATURES = {
    "lock": Features(has=["try_acquire", "extend", "owner_check"], without=["final_expiry"]),
    "election": Features(has=["renew", "resign", "owner_check"]),
    "tasks": Features(has=["timeouts", "fail", "owner_check"], redelivery_s=1),
}
FAULTS = {
    "kill": {"kind": "kill", "effects": ["restarts", "kills"]},
    "power": {"kind": "power", "effects": ["restarts", "kills"]},
    "stop": {"kind": "process", "effects": ["restarts", "signals"]},
    "burst": {"kind": "process", "effects": ["pauses"]},
    "pause": {"kind": "pause", "effects": ["pauses"]},
    "clock": {"kind": "clock", "effects": ["skews-clocks"]},
    "partition": {"kind": "partition", "effects": ["cuts-links"], "target": "leader"},
}
KEY = "cycle1"


def struck(name, at_s, **details):
    """Return a fault that lasts for a second."""
    value = {"target": "all"} | FAULTS.get(name, {"kind": name}) | details
    times_s = {"inject": at_s, "heal": at_s + 1}
    return [Did(f, int(at_s), value, "ok", value, time_s, time_s, NEMESIS) for f, time_s in times_s.items()]


def submit(at_s, key=KEY, ttl_s=1000):
    return Did("submit", key, {"id": key, "timeout_s": ttl_s}, "ok", None, at_s, at_s + 0.01, 999)


def take(facet, client, at_s, *, ok=True, key=KEY, ttl_s=1000, token=None):
    name = f"c{client}"
    f, asked, granted = {
        "lock": ("try_acquire", {"ttl_s": ttl_s}, {"token": token, "ttl_s": ttl_s}),
        "election": ("campaign", {"id": name, "ttl_s": ttl_s}, {"id": name, "term": token, "ttl_s": ttl_s}),
        "tasks": ("claim", {"worker": name, "timeout_s": ttl_s if ok else None}, {"worker": name, "task": key}),
        "seat": ("take", {NUMBER: client, "ttl_s": ttl_s}, name),
    }[facet]
    outcome = ("ok", granted) if ok else ("fail", None)
    return Did(f, None if facet == "tasks" else key, asked, *outcome, at_s, at_s + 0.01, client, "n1")


def end(facet, client, at_s, *, ok=True, key=KEY):
    outcome = "ok" if ok else "fail"
    f, *asked_and_answered = {
        "lock": ("release", None, "ok", {"held": ok}),
        "election": ("resign", None, "ok", {"held": ok}),
        "tasks": ("fail", {"worker": f"c{client}"}, outcome, None),
        "seat": ("leave", {NUMBER: client}, outcome, None),
    }[facet]
    return Did(f, key, *asked_and_answered, at_s, at_s + 0.01, client, "n1")


def played(facet, faults, frees_at, *, on_one_key=False):
    """Return the operations of a server that frees its holds at some faults. A hold crosses each fault."""
    done = []
    for number, name in enumerate(faults):
        at_s = 10 * number
        key = KEY if on_one_key else f"cycle{number + 1}"
        holder = 2 * number
        rival = holder + 1
        is_freed = name in frees_at
        if facet == "tasks" and not (on_one_key and number):
            done.append(submit(at_s, key))
        done += [take(facet, holder, at_s + 1, key=key), struck(name, at_s + 2)]
        done.append(take(facet, rival, at_s + 4, ok=is_freed, key=key))
        done.append(end(facet, holder, at_s + 5, ok=not is_freed, key=key))
        if is_freed:
            done.append(end(facet, rival, at_s + 6, key=key))
    return done


def contract_of(facet, without=(), features=None):
    if facet == "seat":
        own = {row.name: row.sentence for row in seat.promises}
        return Contract.resolve("seat", own, without, own_promises=own)
    features = features or FEATURES[facet]
    promises = [row.name for row in (*resolve(facet, features).rows, *cluster.DURABILITY)]
    return Contract.resolve(WORKLOADS[facet], promises, without, features)


def judged(facet, done, without=(), features=None):
    contract = contract_of(facet, without, features)
    if facet == "seat":
        checkers = [OwnPromise(seat, row) for row in seat.promises]
    else:
        checkers = workloads.make(contract.workload, {"cycles": "all"}, contract.features).checkers()
    promises = dict.fromkeys(contract.promises, "")
    summary = judge(history(done), checkers, promises=promises, own_promises=contract.own_promises, design=contract)
    assert not summary.has_crashed, summary.reasons
    return summary


def broken(facet, done, without=(), features=None):
    """Return the names of the promises that a history breaks."""
    run = PromiseRun(WORKLOADS.get(facet, facet), judged(facet, done, without, features))
    return {promise_broken_by(anomaly, run).name for anomaly in run.summary.anomalies}


def advised(facet, done, without=()):
    summary = judged(facet, done, without)
    return [entry for reason in summary.reasons for entry in entries_in(reason)]


def early_ends(facet, occasion):
    """Return the entries by which holds may end early."""
    return [f"{facet}.{name} under {occasion}" for name in ("exclusion", "lasts")]
