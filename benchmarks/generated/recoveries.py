"""Generates mistakes of logging and recovery, and runs the suite's scenario on each, in virtual time.

    python -m benchmarks.generated.recoveries [tuning | held-out | correct] [SEED] [REGEX]

Each operation is not stored, or not replicated. Each field and counter is lost or reset. Each server has the smallest
description that shows its mistake. Try a change on the part `tuning`, and keep the other third for the score.
"""

import json
import re
import sys
import tempfile
from collections import Counter
from pathlib import Path
from random import Random

from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from tests.support.generated.cases import CORE, FULLEST, OTHERS, case
from tests.support.generated.servers import WORKLOADS

OPERATIONS = {
    "lock": {"try_acquire": [], "extend": ["extend"], "release": []},
    "election": {"campaign": [], "renew": ["renew"], "resign": ["resign"]},
    "leases": {"grant": [], "keep_alive": [], "revoke": ["revoke"], "attach": ["attach"]},
    "tasks": {"submit": [], "claim": [], "complete": [], "fail": ["fail"], "heartbeat": ["heartbeat"]},
}
"""The optional parts that each operation needs."""
OF_HOLDS = ("loses each row", "loses the rows of holds", "resets the expiry", "loses the expiry", "caps the expiry")
OF_RENEWALS = ("resets the time to live", "loses the time to live")
RETRIES = ["fail", "retries"]
FIELDS = {
    "lock": {"loses the owner": [], **{name: ["extend"] for name in OF_RENEWALS}},
    "election": {"loses the value": ["leader"], **{name: ["renew"] for name in ("loses the owner", *OF_RENEWALS)}},
    "leases": {"loses the value": ["attach"], **{name: [] for name in ("loses the owner", *OF_RENEWALS)}},
    "tasks": {
        **{name: [] for name in ("loses the owner", *OF_RENEWALS, "loses waiting tasks")},
        **{name: [] for name in ("reopens completed tasks", "completes claimed tasks")},
        "loses failed tasks": ["fail"],
        "loses the value": ["status", "results"],
        "resets the epoch": ["epochs"],
        **dict.fromkeys(("resets the attempts", "loses the limit of retries", "resets the limit of retries"), RETRIES),
    },
}
"""The optional parts without which no client sees a field."""
COUNTERS = {"lock": [], "election": ["terms"], "leases": []}
EVENTS = {
    "a restart": {"scenario": "restarts", "nodes": 1},
    "a failover": {"scenario": "leader-under-fire", "nodes": 3},
    "a second restart": {"scenario": "restarts", "nodes": 1, "twice": True},
}


def smallest(facet, parts):
    back_off = {"redelivery_s": 1} if "fail" in parts else {}
    return case(facet, {"has": CORE[facet] + parts, **back_off})


def mistakes():
    """Yield each mistake with its name, and whether it can also wait for a second restart."""
    for facet, operations in OPERATIONS.items():
        for method, parts in operations.items():
            unstored = [method, "acquire"] if method == "try_acquire" else [method]
            yield f"{facet}: forgets {method}", smallest(facet, parts) | {"unstored": unstored}, False
        for recovery, parts in ({name: [] for name in OF_HOLDS} | FIELDS[facet]).items():
            yield f"{facet}: {recovery}", smallest(facet, parts) | {"recovery": recovery}, recovery in TWICE
        if facet in COUNTERS:
            counter = {"resets_counter": True, "tokens": facet == "lock"}
            yield f"{facet}: resets its counter", smallest(facet, COUNTERS[facet]) | counter, False


TWICE = ("loses each row", "resets the expiry", "loses the owner", "reopens completed tasks", "loses the value")


def wrong_servers():
    """Return each mistake at each event, by name."""
    return {
        f"{name} at {event}": server | details
        for name, server, can_wait in mistakes()
        for event, details in EVENTS.items()
        if can_wait or "twice" not in details
    }


def correct_servers():
    """Return servers that use each freedom that a fault gives, by name."""
    freedoms = {
        "keeps everything": {},
        "restarts each timer": {"recovery": "restarts each timer"},
        "waits for old holds": {"waits_for_old_holds": True},
        "is slow to expire": {"pace": {"late_s": 0.4, "delay_s": 0.5}},
    }
    servers = {}
    for facet in OPERATIONS:
        sizes = {"smallest": {"has": CORE[facet]}, "fullest": FULLEST[facet], **OTHERS.get(facet, {})}
        for size, features in sizes.items():
            for freedom, details in freedoms.items():
                if facet != "tasks" or freedom != "waits for old holds":
                    servers[f"{facet}, {size}: {freedom}"] = case(facet, features) | details
        if facet != "leases":
            by_session = case(facet, FULLEST[facet] | {"ends": ["ttl", "session"]})
            servers[f"{facet}: ends holds with their session"] = by_session | {"recovery": "resets the expiry"}
    events = ("a restart", "a failover")
    return {f"{name} at {event}": server | EVENTS[event] for name, server in servers.items() for event in events}


def part(name):
    """Return the servers of a part, by name."""
    if name == "correct":
        return correct_servers()
    servers = wrong_servers()
    held_out = Random(1).sample(sorted(servers), len(servers) // 3)
    return {key: server for key, server in servers.items() if (key in held_out) == (name == "held-out")}


def config(name, server, seed=1):
    """Return the run of the suite's scenario. The outage is drawn from the name and the seed."""
    outage_s = round(Random(f"{name} {seed}").uniform(1, 10), 1)
    values = {
        "workload": WORKLOADS[server["facet"]],
        "nemesis": (server["scenario"],),
        "nodes": server["nodes"],
        "options": {"case": json.dumps({"outage_s": outage_s} | server)},
        "backend": "simulated",
        "rate": 100.0,
        "seed": seed,
    }
    return configure("tests.support.generated.recovering:Recovering", values)


def run(name, server, seed=1):
    with tempfile.TemporaryDirectory() as folder:
        return testbeds.run(config(name, server, seed), Path(folder), has_report=False).summary


def main(which="tuning", seed="1", pattern=""):
    """Print each server that is not given its right verdict, and the totals."""
    right = "valid" if which == "correct" else "invalid"
    verdicts = Counter()
    for name, server in part(which).items():
        if re.search(pattern, name):
            summary = run(name, server, int(seed))
            verdicts[summary.verdict] += 1
            if summary.verdict != right:
                missing = [check.why for check in summary.checks if check.is_missing]
                why = [*(anomaly.summary for anomaly in summary.anomalies), *missing, summary.error or ""][0]
                print(f"{name}: {summary.verdict} {why}", flush=True)
    print(dict(verdicts))
    return verdicts.keys() != {right}


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
