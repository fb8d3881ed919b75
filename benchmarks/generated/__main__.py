"""Runs the suite's tests on each generated server, in virtual time: python -m benchmarks.generated [SEED] [REGEX]

Exits with 1 if a wrong server passes, or if a correct one does not.
"""

import re
import sys
from collections import Counter

from tests.support.generated.cases import cases, is_forbidden
from tests.support.generated.servers import outcome


def main(seed="1", pattern=""):
    """Print each wrong verdict, and the totals."""
    correct, others = cases()
    totals = Counter()
    has_failed = False
    for name, case in (correct | others).items():
        if not re.search(pattern, name):
            continue
        verdict, why = outcome(case, int(seed))
        if name in others and verdict == "valid" and not is_forbidden(case):
            totals["no client can tell it from a correct one"] += 1
            print(f"{name}: looks correct", flush=True)
            continue
        totals[f"{'correct' if name in correct else 'wrong'}, {verdict}"] += 1
        if (verdict == "valid") != (name in correct):
            has_failed = True
            print(f"{name}: {verdict} {why}", flush=True)
    for kind, count in sorted(totals.items()):
        print(f"{count:4} {kind}")
    return has_failed


sys.exit(main(*sys.argv[1:]))
