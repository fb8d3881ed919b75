"""Small mistakes in a part of the code. Each must make a test fail, or be in mutants.toml with a reason.

    python -m tests.mutants

mutmut makes the mistakes, as [tool.mutmut] in pyproject.toml says. Prints those that no test notices, and exits with 1
if there are any. To try one function again: mutmut run '*FUNCTION*'.

It covers the contract, the tally of evidence, checkers/leases, the checker of liveness, excuses, symptoms, situations
and life cycles, the judge, the recorder, stalls, and two modules of the agent. mutmut changes only functions, so
unit/checkers/test_excuses.py breaks the table itself.
It leaves out all other checkers, among them linearizability, transactions, elections, watches and tasks. The first two
decide in compiled kernels, which mutmut cannot change. All five are compared with brute-force oracles instead,
and unit/checkers/linearizability/test_forward_mutations.py breaks the search for a linearization on purpose.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from mutmut.configuration import get_mutants_dir
from mutmut.mutation.data import SourceFileMutationData
from mutmut.mutation.diff_apply import get_diff_for_mutant
from mutmut.stats import status_by_exit_code
from mutmut.utils.file_utils import walk_mutatable_files

ACCEPTED: Final = Path(__file__).with_suffix(".toml")
NOTICED: Final = ("killed", "timeout", "segfault")

OR_EQUAL: Final = re.compile("(?<=[<>])=")
"""`<` instead of `<=` is no mistake: nearly all comparisons are of times in nanoseconds, which are never equal."""

REAL_NODES: Final = "src/kingslayer/clusters/agent"
"""Functions here that no unit test calls change the machine. The integration tests call them on real nodes."""


def unnoticed() -> Iterator[str]:
    """Yield the file and the change of each mutant that no test has noticed."""
    for path in walk_mutatable_files():
        data = SourceFileMutationData(path=path)
        data.load()
        for name, code in data.exit_code_by_key.items():
            status = status_by_exit_code[code]
            if status in NOTICED or (status == "no tests" and path.is_relative_to(REAL_NODES)):
                continue
            lines = get_diff_for_mutant(name, path=path).splitlines()[2:]
            old, new = (" ".join(line[1:].strip() for line in lines if line[0] == sign) for sign in "-+")
            if OR_EQUAL.sub("", old) != OR_EQUAL.sub("", new):
                yield f"{path.relative_to('src/kingslayer')}: {old} → {new}"


def main() -> int:
    """Try all mutants, and compare those that no test notices with the accepted ones."""
    shutil.rmtree(get_mutants_dir(), ignore_errors=True)  # it has the results of earlier tests
    # Sessions of pytest that remove each other's old folders at the same time can crash. So they remove none.
    with tempfile.TemporaryDirectory() as root:
        keeping = {"PYTEST_DEBUG_TEMPROOT": root, "PYTEST_ADDOPTS": "-o tmp_path_retention_count=100000"}
        subprocess.run([Path(sys.executable).with_name("mutmut"), "run"], check=True, env=os.environ | keeping)
    accepted, found = set(tomllib.loads(ACCEPTED.read_text())), set(unnoticed())
    for change in sorted(found - accepted):
        print("no test notices", change)
    for change in sorted(accepted - found):
        print("a test notices this, so remove it from mutants.toml:", change)
    return found != accepted


if __name__ == "__main__":
    sys.exit(main())
