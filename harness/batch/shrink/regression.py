"""The text of the regression test for a shrunk run."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Sequence

from kingslayer.config import RunConfig
from kingslayer.harness.batch.children import combination
from kingslayer.harness.batch.search import VIRTUAL
from kingslayer.harness.batch.shrink.cases import Case


def name_of(config: RunConfig, kind: str) -> str:
    """Return a name for the test and its files, such as test_etcd_3_5_1_watch_missed_change."""
    return "_".join(re.findall("[a-z0-9]+", f"test {config.name()} {kind}".lower()))


def source(name: str, case: Case, kind: str, rates: Sequence[str], repeats: int) -> str:
    """Return a file for pytest. It expects the schedule beside it, in a JSON file with the same name.

    Args:
        name: of the test, and of the file without its suffix.
        case: what the test runs.
        kind: of the anomaly.
        rates: sentences for the header.
        repeats: the number of runs.
    """
    config, system = case.config, combination(case.config)[0]
    given: dict[str, object] = {
        "time_limit": config.time_limit_s, "concurrency": config.concurrency, "rate": config.rate,
        "op_timeout": config.op_timeout_s, "seed": config.seed, "options": config.options,
    }  # fmt: skip
    words = [f"--cluster-facet={','.join(map(config.facet, config.facets))}"] if config.facets else []
    if is_virtual := config.backend == VIRTUAL:
        given |= {"system": system, "backend": VIRTUAL, "nodes": config.nodes, "seeds": repeats}
    else:
        faults = ",".join(dict.fromkeys(step.kind for step in case.steps)) or "none"
        words += [f"--cluster={config.nodes}", f"--cluster-system={system}", f"--cluster-nemesis={faults}"]
        words.append(f"--cluster-hosts={config.hosts}" if config.hosts else f"--cluster-backend={config.backend}")
    arguments = [f"{key}={json.dumps(value)}" for key, value in given.items() if value != {}]
    arguments = [json.dumps(config.workload), 'schedule=Path(__file__).with_suffix(".json")', *arguments]
    call = ["run_workload(", *(f"    {each}," for each in arguments), ")"]
    body = call if is_virtual else [f"for _ in range({repeats}):", *(f"    {line}" for line in call)]
    header = "\n".join([f"{system}, workload {config.workload}: {kind}.", "", *rates, ""])
    header += f"\n`kingslayer shrink` wrote this test. Run it in its folder with:\n\n    pytest {name}.py"
    header += f" \\\n        {shlex.join(words)}" if words else ""
    lines = [
        'r"""' + header.replace('"', "'"),
        '"""\n\nfrom pathlib import Path\n\n',
        f"def {name}(run_workload):",
        f'    """At that rate, {repeats} runs miss the anomaly less than once in 100 times."""',
        *(f"    {line}" for line in body),
    ]
    return "\n".join(lines) + "\n"
