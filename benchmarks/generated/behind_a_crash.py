"""Does a night find a quiet bug behind a known crash? python -m benchmarks.generated.behind_a_crash [BUDGET] [SEED]

For each of ten pairs, a session finds the crash alone, and `triage` marks it as known. Then a night tests the server
with both bugs, until its first failure. Exits with 1 if fewer than nine nights report the quiet bug as new.
"""

from __future__ import annotations

import itertools
import re
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

SOURCE: Final = Path(__file__).parents[2] / "tests/support/generated"
LOUD: Final = ("after-pause", "segfault-after-pause", "every-200th-write", "after-recovery", "at-start")
QUIET: Final = ("drops-writes", "forgets")
FOUND_MIN: Final = 9
_QUIET_BUG: Final = re.compile(r"^found: .*(stale read|lost \w+)", re.MULTILINE)


def _run(folder: Path, program: str, *words: str) -> str:
    argv = [str(Path(sys.executable).with_name(program)), *words]
    done = subprocess.run(argv, cwd=folder, capture_output=True, text=True, check=False)
    with (folder / "log").open("a") as log:
        log.write(done.stdout + done.stderr)
    return done.stdout


def _is_found(pair: tuple[str, str], root: Path, budget: str, seed: str) -> bool:
    loud, quiet = pair
    folder = root / f"{loud}-{quiet}"
    folder.mkdir()
    shutil.copy(SOURCE / "crashing_store.py", folder)
    shutil.copy(SOURCE / "crashing_store.toml", folder / "kingslayer.toml")

    session = ["--cluster=1", "--cluster-backend=netns", "--cluster-jobs=1", "--cluster-rate=40", "-x"]
    session += [f"--cluster-seed={seed}", f"--cluster-budget={budget}", f"--cluster-option=loud={loud}"]
    _run(folder, "pytest", *session[:-2], session[-1])
    _run(folder, "kingslayer", "triage", "--yes", "--ticket=https://example.org/1", "store/latest-session")
    if not any(folder.glob("regressions/*.toml")):
        print(f"{loud} + {quiet}: the crash was not found, so nothing is marked", flush=True)
        return False

    start_s = time.monotonic()
    is_found = bool(_QUIET_BUG.search(_run(folder, "pytest", *session, f"--cluster-option=quiet={quiet}")))
    print(f"{loud} + {quiet}: {'found' if is_found else 'MISSED'} in {time.monotonic() - start_s:.0f} s", flush=True)
    return is_found


def main(budget: str = "6m", seed: str = "1") -> int:
    """Play the pairs side by side, and return the exit code."""
    root = Path(tempfile.mkdtemp(prefix="behind-a-crash-"))
    root.chmod(0o755)
    pairs = [*itertools.product(LOUD, QUIET)]
    with ThreadPoolExecutor(len(pairs) // 2) as pool:
        found = sum(pool.map(partial(_is_found, root=root, budget=budget, seed=seed), pairs))
    print(f"{found} of {len(pairs)} quiet bugs found; the logs are in {root}")
    return int(found < FOUND_MIN)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
