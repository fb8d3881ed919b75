"""networkx loads before a check's time limit begins, and only for a check that needs a graph.

A time limit can interrupt an import, and each later check of that process would crash on the half-loaded library.
Each test has a new process, because this one may have loaded the library already.
"""

import json
import subprocess
import sys

import pytest

WATCHED_COMMAND = """
import json, sys
from kingslayer.harness.cli.main import main
from kingslayer.harness.run.signals import deadline

def loaded():
    return {name for name in sys.modules if name.partition(".")[0] == "networkx"}

checks = []
unwatched = deadline._Limited.check

def watched(self, history):
    before = loaded()
    verdict = unwatched(self, history)
    has_cycle = any(anomaly.cycle for anomaly in verdict.anomalies)
    checks.append({"imported": sorted(loaded() - before), "has_cycle": has_cycle})
    return verdict

deadline._Limited.check = watched
try:
    main()
finally:
    print(json.dumps({"checks": checks, "is_loaded": bool(loaded())}))
"""
WRITE_SKEWS = {
    "list-append": [[["r", "x", []], ["append", "y", 1]], [["r", "y", []], ["append", "x", 1]]],
    "rw-register": [[["r", "x", None], ["w", "y", 1]], [["r", "y", None], ["w", "x", 1]]],
}


def output_of(code, *words):
    """Run code in a new process, and return the JSON in the last line of its output."""
    done = subprocess.run([sys.executable, "-c", code, *words], capture_output=True, text=True, check=False)
    assert done.stdout, done.stderr
    return json.loads(done.stdout.splitlines()[-1])


def checked(folder, model, f, values):
    """Check concurrent operations with these values under a time limit."""
    events = [
        {"process": process, "type": event_type, "f": f, "value": value}
        for event_type in ("invoke", "ok")
        for process, value in enumerate(values)
    ]
    path = folder / "history.jsonl"
    path.write_text("".join(f"{json.dumps(event)}\n" for event in events))
    return output_of(WATCHED_COMMAND, "check", str(path), f"--model={model}", "--time-limit=600")


@pytest.mark.parametrize("model", WRITE_SKEWS)
def test_the_search_for_a_cycle_imports_nothing_of_networkx_within_the_time_limit(model, tmp_path):
    seen = checked(tmp_path, model, "txn", WRITE_SKEWS[model])
    assert seen == {"checks": [{"imported": [], "has_cycle": True}], "is_loaded": True}


def test_the_check_of_a_register_does_not_load_networkx(tmp_path):
    seen = checked(tmp_path, "cas-register", "write", [1, 2])
    assert seen == {"checks": [{"imported": [], "has_cycle": False}], "is_loaded": False}


def test_the_help_does_not_load_networkx():
    assert output_of(WATCHED_COMMAND, "--help") == {"checks": [], "is_loaded": False}


def test_no_other_checker_and_no_workload_loads_networkx():
    code = f"""
import json, sys
from kingslayer import checkers, workloads

for name in set(checkers.MODEL_NAMES) - {{"semaphore:N", *checkers.SYNONYMS, *{[*WRITE_SKEWS]}}}:
    checkers.checker_for(name)
for name in workloads.WORKLOADS:
    workloads.find(name)
checkers.of_every_run()
print(json.dumps("networkx" in sys.modules))
"""
    assert output_of(code) is False
