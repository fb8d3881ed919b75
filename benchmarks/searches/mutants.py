"""Small mistakes in a part of the code. Each must make a test fail, or be in mutants.toml with a reason.

    python -m benchmarks.searches.mutants contract
    python -m benchmarks.searches.mutants contract '*FUNCTION*' --jobs 1

mutmut makes the mistakes, as PARTS and [tool.mutmut] in pyproject.toml say. Prints those that no test notices, and
exits with 1 if there are any.

mutmut changes operators, keywords and conditional expressions. It changes no properties, and does not swap `min` with
`max` or `any` with `all`. It changes no tables either, so unit/checkers/test_excuses.py breaks the table of excuses.
It skips decorated functions. So of promises/situations.py, the part `plan` covers the helpers and not the detectors,
which have their twins in unit/checkers/evidence/test_reached_situations.py and their controls in generated/controls.py.

PARTS leaves out most checkers, among them linearizability, transactions, elections, watches and tasks. The first two
decide in compiled kernels, which mutmut cannot change. All five are compared with brute-force oracles instead,
and unit/checkers/linearizability/test_forward_mutations.py breaks the search for a linearization on purpose.
"""

from __future__ import annotations

import argparse
import os
import shutil
import sys
import tempfile
import tomllib
from collections.abc import Iterator, Sequence
from fnmatch import fnmatch
from pathlib import Path
from typing import Final, NamedTuple

import libcst
from mutmut.__main__ import cli
from mutmut.configuration import config, get_mutants_dir
from mutmut.mutation.data import SourceFileMutationData
from mutmut.mutation.diff_apply import get_diff_for_mutant
from mutmut.mutation.mutators import _operator_mapping
from mutmut.stats import status_by_exit_code
from mutmut.utils.file_utils import walk_mutatable_files

ACCEPTED: Final = Path(__file__).with_suffix(".toml")
NOTICED: Final = ("killed", "timeout", "segfault")

OR_EQUAL: Final = (libcst.LessThan, libcst.LessThanEqual, libcst.GreaterThan, libcst.GreaterThanEqual)
"""`<` instead of `<=` is no mistake: nearly all comparisons are of times in nanoseconds, which are never equal."""

REAL_NODES: Final = "src/kingslayer/clusters/agent"
"""Functions here that no unit test calls change the machine. The integration tests call them on real nodes."""

NEEDS_NO_PYTEST: Final = "tests/harness/session/suite/test_suite_plan.py::test_planning_needs_no_pytest"
"""It starts another Python, which mutmut cannot follow."""


class Part(NamedTuple):
    """Files below src/kingslayer, and the tests below tests that must notice their mutants."""

    sources: Sequence[str]
    tests: Sequence[str]
    pytest_options: Sequence[str] = ()


PARTS: Final = {
    "contract": Part(
        sources=[
            "checkers/by_contract.py",
            "checkers/evidence/tally.py",
            "checkers/key_judge.py",
            "checkers/premises.py",
            "checkers/tasks/disappearance.py",
            "contract/*.py",
            "harness/annotators/withdrawals.py",
            "history/timeline.py",
        ],
        tests=[
            "checkers/evidence/test_evidence_under_faults.py",
            "checkers/evidence/test_tally.py",
            "checkers/tasks/test_disappearance.py",
            "checkers/test_by_contract.py",
            "checkers/test_key_judge.py",
            "checkers/test_premises.py",
            "checkers/test_specifications.py",
            "checkers/test_ttl_limit.py",
            "contract",
            "harness/run/test_run_withdrawals.py",
            "history/test_timeline.py",
        ],
        # Nearly every test reaches the contract, so drawn histories would run again for each mutant.
        # No test takes a second. The timeout ends a mutant with an endless loop sooner than mutmut does.
        pytest_options=["-m", "not hypothesis", "--timeout", "15"],
    ),
    "checkers": Part(
        sources=[
            "checkers/every_run/free_keys.py",
            "checkers/every_run/liveness.py",
            "checkers/excuses.py",
            "checkers/leases/*.py",
            "checkers/life_cycles.py",
            "checkers/telling_answers.py",
            "checkers/symptoms.py",
            "clusters/agent/firewall.py",
            "clusters/agent/processes.py",
            "harness/run/checking.py",
            "harness/run/decision.py",
            "harness/run/judge.py",
            "harness/run/problems.py",
            "harness/run/recorder.py",
            "harness/run/remarks.py",
            "harness/run/stalls.py",
        ],
        tests=[
            "contract",
            "checkers/evidence/test_evidence_under_faults.py",
            "checkers/test_specifications.py",
            "checkers/test_ttl_limit.py",
            "checkers/elections/test_elections.py",
            "checkers/test_excuses.py",
            "checkers/test_telling_answers.py",
            "checkers/leases/test_lease_keys.py",
            "checkers/leases/test_leases.py",
            "checkers/test_counted_cycles.py",
            "checkers/every_run/test_liveness.py",
            "checkers/locks/test_mutual_exclusion.py",
            "checkers/leases/test_overloaded_expiry.py",
            "checkers/test_weaker_forms.py",
            "clusters/agent/test_agent_parts.py",
            "harness/run/test_judge.py",
            "harness/run/test_recorder.py",
            "harness/run/test_stalls.py",
        ],
    ),
    "plan": Part(
        sources=[
            "harness/session/suite/planned_run.py",
            "harness/session/suite/sharing.py",
            "nemesis/scenarios/drawn.py",
            "promises/situations.py",
        ],
        tests=[
            "checkers/evidence/test_reached_situations.py",
            "harness/session/suite/test_sharing.py",
            "harness/session/suite/test_suite_plan.py",
            "nemesis/scenarios/test_drawn_conditions.py",
        ],
        pytest_options=["-m", "not hypothesis", "--deselect", NEEDS_NO_PYTEST],
    ),
}


def try_mutants(part: Part, pattern: str, jobs: int) -> None:
    """Run the tests of a part on each of its mutants whose name matches a pattern."""
    settings = config()
    settings.only_mutate = [f"src/kingslayer/{source}" for source in part.sources]
    settings.pytest_add_cli_args_test_selection = [f"tests/{test}" for test in part.tests]
    settings.pytest_add_cli_args += part.pytest_options
    for comparison in OR_EQUAL:  # mutmut has no setting for single operators
        del _operator_mapping[comparison]

    shutil.rmtree(get_mutants_dir(), ignore_errors=True)  # it has the results of earlier tests
    # Sessions of pytest that remove each other's old folders at the same time can crash. So they remove none.
    with tempfile.TemporaryDirectory() as root:
        os.environ.update(PYTEST_DEBUG_TEMPROOT=root, PYTEST_ADDOPTS="-o tmp_path_retention_count=100000")
        names = [] if pattern == "*" else [pattern]  # with a name, mutmut prints a line for each mutant
        cli(["run", f"--max-children={jobs}", *names], standalone_mode=False)


def unnoticed(pattern: str) -> Iterator[str]:
    """Yield the file and the change of each mutant that no test has noticed."""
    for path in walk_mutatable_files():
        data = SourceFileMutationData(path=path)
        data.load()
        for name, code in data.exit_code_by_key.items():
            if not fnmatch(name, pattern):
                continue
            status = status_by_exit_code[code]
            if status in NOTICED or (status == "no tests" and path.is_relative_to(REAL_NODES)):
                continue
            lines = get_diff_for_mutant(name, path=path).splitlines()[2:]
            old, new = (" ".join(line[1:].strip() for line in lines if line[0] == sign) for sign in "-+")
            yield f"{path.relative_to('src/kingslayer')}: {old} → {new}"


def main() -> int:
    """Try the mutants of one part, and compare those that no test notices with the accepted ones."""
    parser = argparse.ArgumentParser()
    parser.add_argument("part", choices=PARTS)
    parser.add_argument("pattern", nargs="?", default="*", help="try only the mutants whose names match")
    parser.add_argument("--jobs", type=int, default=os.cpu_count())
    arguments = parser.parse_args()

    try_mutants(PARTS[arguments.part], arguments.pattern, arguments.jobs)
    found = set(unnoticed(arguments.pattern))
    accepted = set(tomllib.loads(ACCEPTED.read_text())[arguments.part])
    if arguments.pattern != "*":
        accepted &= found  # the others may not have been tried

    for change in sorted(found - accepted):
        print("no test notices", change)
    for change in sorted(accepted - found):
        print("a test notices this, so remove it from mutants.toml:", change)
    return found != accepted


if __name__ == "__main__":
    sys.exit(main())
