"""Runs the plain suite on each mechanical mutant of examples/lock_service and examples/task_queue.

    python -m benchmarks.yardstick.examples [--list] [-k REGEX] [-x] [--seed N] [--python PYTHON] [--out FOLDER]

A mutant changes one call to the database. It ignores the error, splits an atomic statement in two, or removes the row
lock. survivors.toml has a model-labelled reason for each mutant that passes. Exits with 1 if one has none.
"""

import argparse
import ast
import json
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import time
import tomllib
import venv
from collections import Counter
from pathlib import Path

from benchmarks.yardstick.mutation import HARMLESS

EXAMPLES = Path(__file__).parents[2] / "examples"
MISTAKES = Path(__file__).with_name("statement_mistakes.py")
FITS = {
    "error_means_yes": "",
    "error_means_no": "",
    "without_row_lock": r"row_lock|FOR UPDATE",
    "select_then_update": r"UPDATE \w+ SET",
    "set_then_expire": r"\.set\(.*px=",
    "script_as_commands": r"\.eval\(",
}
"""The wrappers of statement_mistakes.py, each with a pattern of the calls that it can change."""
DRIVERS = ("redis*", "psycopg*", "typing_extensions*")


def database_calls(node):
    """Yield the calls to the database below a node, except those that only a planted bug reaches."""
    if isinstance(node, ast.Call) and re.fullmatch(r"query|database\.\w+", ast.unparse(node.func)):
        yield node
    is_planted = isinstance(node, ast.If) and ast.unparse(node.test).startswith("BUG ==")
    for child in node.orelse if is_planted else ast.iter_child_nodes(node):
        if not isinstance(child, ast.ExceptHandler):
            yield from database_calls(child)


def mutants(example):
    """Return the source of each mutant of an example's server, by name."""
    tree = ast.parse((EXAMPLES / example / "server.py").read_text())
    functions = [node for node in tree.body if isinstance(node, ast.FunctionDef)]
    found = {}
    for function in functions:
        for number, call in enumerate([*database_calls(function)]):
            original = call.func
            for mistake in [name for name, pattern in FITS.items() if re.search(pattern, ast.unparse(call))]:
                call.func = ast.Call(ast.Name(mistake), [original], [])
                found[f"{example}.{function.name}{number or ''}.{mistake}"] = MISTAKES.read_text() + ast.unparse(tree)
            call.func = original
    return found


def lay_out(folder, example, source):
    """Copy an example with another server. Its environment gets the drivers that are installed here."""
    shutil.copytree(EXAMPLES / example, folder, ignore=shutil.ignore_patterns(".*", "store"))
    (folder / "server.py").write_text(source)
    venv.create(folder / ".venv", symlinks=True)
    (packages,) = folder.glob(".venv/lib/*/site-packages")
    for pattern in DRIVERS:
        for path in Path(sysconfig.get_path("platlib")).glob(pattern):
            copy = shutil.copytree if path.is_dir() else shutil.copy
            copy(path, packages / path.name)


def outcome(folder, options):
    """Run the suite. Return "passed", "invalid", "failed" without an anomaly, or "error"; and what failed, and why."""
    command = [options.python, "-m", "pytest", "--cluster=3", f"--cluster-seed={options.seed}", *options.more]
    if options.exitfirst:
        command.append("-x")
    with (folder / "pytest.log").open("w") as log:
        code = subprocess.run(command, cwd=folder, stdout=log, stderr=log).returncode
    if code == 0:
        return "passed", []

    records = [json.loads(path.read_text()) for path in folder.glob("store/session-*/session.json")]
    failed = [case for record in records for case in record["cases"] if case["state"] == "failed"]
    verdicts = {run["outcome"]["summary"]["verdict"] for case in failed for run in case["runs"]}
    tests = [case["id"].rpartition("::")[2] for case in failed]
    if "invalid" in verdicts:
        summaries = [run["outcome"]["summary"] for case in failed for run in case["runs"]]
        messages = [anomaly["summary"] for summary in summaries for anomaly in summary.get("anomalies", ())]
        tests += [f"\n    {cause}" for cause in re.findall(r"Likely cause: (.*)", "\n".join(messages))[:3]]
        return "invalid", tests
    return "failed" if failed else "error", tests


def main():
    """Print the outcome of each mutant, and the score."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--list", action="store_true", help="only print the names")
    parser.add_argument("-k", default="", metavar="REGEX", help="only the mutants whose names match")
    parser.add_argument("-x", "--exitfirst", action="store_true", help="stop each session at its first failure")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--python", default=sys.executable, help="a Python that imports the kingslayer to score")
    parser.add_argument("--out", type=Path, help="a new folder for the mutants, their logs and their stores")
    parser.add_argument("more", nargs="*", help="after --, further arguments for pytest")
    options = parser.parse_args()

    sources = mutants("lock_service") | mutants("task_queue")
    names = [name for name in sources if re.search(options.k, name)]
    if options.list:
        print(*names, sep="\n")
        return False

    reasons = tomllib.loads(Path(__file__).with_name("survivors.toml").read_text())
    out = options.out or Path(tempfile.mkdtemp(prefix="mutants-"))
    outcomes = {}
    for name in names:
        start_s = time.monotonic()
        lay_out(out / name, name.partition(".")[0], sources[name])
        outcomes[name], tests = outcome(out / name, options)
        detail = reasons.get(name, "NO REASON") if outcomes[name] == "passed" else " ".join(tests)
        print(f"{name}: {outcomes[name]} in {time.monotonic() - start_s:.0f} s: {detail}", flush=True)

    survivors = [reasons.get(name, "") for name in names if outcomes[name] == "passed"]
    harmless = sum(reason.startswith(HARMLESS) for reason in survivors)
    print(f"{len(names)} mutants in {out}: {dict(Counter(outcomes.values()))}; {harmless} keep their promises")
    return not all(survivors) or "error" in outcomes.values()


if __name__ == "__main__":
    sys.exit(main())
