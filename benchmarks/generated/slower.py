"""Does `replay` take a slower server for a fixed one? python -m benchmarks.generated.slower [SERVERS] [SEED]

Each wrong server of recoveries.py gets its case from `shrink`. It is then made slower, in turns to start and to answer,
and `replay` must not call it fixed. It must for the twin without the mistake.
"""

import json
import sys
import tempfile
from collections import Counter
from contextlib import chdir
from dataclasses import replace
from pathlib import Path
from random import Random

import msgspec

from benchmarks.generated import recoveries
from kingslayer.harness.bugs.cases import read_case
from kingslayer.harness.bugs.replay.repeating import until_decided
from kingslayer.harness.bugs.shrink.run import shrink
from kingslayer.harness.cluster import testbeds
from tests.support.generated.builds import FILE
from tests.support.generated.recovering import Recovering

SLOWER = ({"outage_s": 9.0}, {"answer_s": 0.3})
MISTAKES = ("unstored", "recovery", "resets_counter")


class Build(Recovering):
    """The server whose case is in a file of the current folder."""

    info = replace(Recovering.info, options={})

    def __init__(self, version, options):
        super().__init__(version, {"case": FILE.read_text()})


def answers(name, server, slower, seed=1):
    """Return the answers of `replay` for the slower server and for its correct twin; None if it gets no case."""
    server = server | {"outage_s": 1.0}
    config = recoveries.config(name, server, seed)
    options = {key: value for key, value in config.options.items() if key != "case"}
    config = msgspec.structs.replace(config, system="benchmarks.generated.slower:Build", options=options)
    twin = {key: value for key, value in server.items() if key not in MISTAKES}

    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        FILE.write_text(json.dumps(server))
        run = testbeds.run(config, Path(folder, "store"), has_report=False)
        if not run.summary.anomalies:
            return None
        shrunk = shrink(run.folder.path, Path("regressions"), len, kind="", minutes=0.5, jobs=1)
        if shrunk.test is None:
            return None

        print("   ", "; ".join(read_case(shrunk.test).script), f"({shrunk.bug})", flush=True)

        found = []
        for build in (server | slower, twin):
            FILE.write_text(json.dumps(build))
            found.append(until_decided(read_case(shrunk.test), Path(folder, "store"), 1, 60, len).answer)
        return tuple(found)


def main(count="30", seed="1"):
    """Print the answers for each server, and their totals."""
    servers = recoveries.wrong_servers()
    totals = Counter()
    for name in Random(seed).sample(sorted(servers), len(servers)):
        slower = SLOWER[totals.total() % len(SLOWER)]
        found = answers(name, servers[name], slower, int(seed))
        print(name, slower, found, flush=True)
        if found:
            totals[found] += 1
        if totals.total() == int(count):
            break
    for (slow, twin), total in totals.items():
        print(f"{total:4}  slower: {slow}; twin: {twin}")


if __name__ == "__main__":
    main(*sys.argv[1:])
