"""Changes one counted answer of a correct run at a time, and prints what the row of its promise then says.

    python -m benchmarks.generated.flips [FLIPS_OF_EACH_KIND [SEED [REGEX]]]

It exits with 1 if a correct run is not valid, or if a row still says "held".
"""

import re
import sys
import tempfile
from collections import Counter

from tests.support.flips.forms import FORMS
from tests.support.flips.opposites import result_of_flip, sample
from tests.support.flips.runs import PLAYS, Recorded


def main(per_kind="12", seed="1", pattern=""):
    totals = Counter()
    for name, play in ((name, play) for name in FORMS for play in PLAYS if re.search(pattern, f"{name}, {play}")):
        with tempfile.TemporaryDirectory() as folder:
            run = Recorded(FORMS[name], play, int(seed), folder)
            results = Counter()
            if run.summary.verdict != "valid":
                results["not valid"] += 1
                print(*(anomaly.summary for anomaly in run.summary.anomalies[:1]), *run.summary.reasons[:1])
            criteria = run.criteria()
            for flip in sample(run, criteria, int(per_kind), int(seed)) if not results else ():
                result = result_of_flip(run, criteria, flip)
                results[result] += 1
                if result != "broken":
                    print(f"    {result}: {flip.promise}, {flip.name}, event {flip.event.index} on {flip.event.key}")
        print(f"{name}, {play}: {dict(results)}", flush=True)
        totals += results
    print(dict(totals))
    return bool(totals["held"] or totals["not valid"])


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
