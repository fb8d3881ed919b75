"""Kills kingslayer with `kill -9` at random moments: nothing may be left, and what was recorded accuses nobody.

    python -m benchmarks.attacks.kills KILLS SEED

The runs have all kinds of faults. They are started as root, as another user, and in a process namespace of their own,
as in a container. Prints a line for each kill, and at the end what is left on this machine. Exits with 1 if anything is
left, or if a history cannot be checked. This needs root.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Final
from uuid import uuid4

from tests.same_host import SESSION, differences, left_running, state

KINGSLAYER: Final = str(Path(sys.executable).with_name("kingslayer"))
LATEST_S: Final = 20.0
"""A run is killed so long after its start at the latest. Its faults begin after some 3 s."""

FIRST_S: Final = 600.0
"""The first run on a machine downloads the server and builds an image."""

PATIENCE_S: Final = 120.0
"""How long `kingslayer clean` may refuse to remove what a living run might own."""

USER: Final = 12345
"""The id of a user who does not exist."""


def starters() -> dict[str, list[str]]:
    """Return by name the beginning of a command line that starts a program in some way."""
    socket = Path("/var/run/docker.sock")
    group = socket.stat().st_gid if socket.exists() else USER
    return {
        "root": [],
        "another user": ["setpriv", f"--reuid={USER}", f"--regid={group}", "--clear-groups"],
        "own processes": ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"],
    }


def attack(seed: int, folder: Path, limit_s: float = LATEST_S) -> str:
    """Start a run, kill it, and clean up. Return what is wrong with its history; empty if nothing is."""
    random = Random(seed)
    backend, (who, start) = random.choice(("docker", "netns")), random.choice(list(starters().items()))
    home = folder / who.replace(" ", "-")
    store = home / str(seed)
    store.mkdir(parents=True)
    if who == "another user":
        for path in (home, store):
            os.chown(path, USER, -1)
    workload = random.choice(("register", "lock", "election", "task-claim"))
    words = ["etcd", "--nodes", "3", "--workload", workload, "--nemesis", "all", "--interval", "1.5"]
    argv = [*start, KINGSLAYER, "run", *words, "--backend", backend, "--seed", str(seed), "--store", str(store)]
    environment = os.environ | {"HOME": str(home), "TMPDIR": "/tmp"}
    with (store / "said").open("wb") as said:
        run = subprocess.Popen([*argv, "--time-limit", "60"], env=environment, stdout=said, stderr=said, cwd=home)
        after_s = random.uniform(0, limit_s)
        with suppress(subprocess.TimeoutExpired):
            run.wait(after_s)
        run.kill()
        run.wait()
        subprocess.run([*start, KINGSLAYER, "clean"], env=environment, stdout=said, stderr=said, cwd=home, check=False)
    wrong = wrong_history(store)
    print(f"{seed:6} {backend:6} {who:14} {workload:10} killed after {after_s:4.1f} s  {wrong or 'ok'}", flush=True)
    return wrong and f"{store}: {wrong}"


def wrong_history(store: Path) -> str:
    """Check what a killed run has recorded. Return what is wrong with the answer; empty if nothing is."""
    histories = [path for path in store.glob("*/*/history.jsonl") if path.stat().st_size]
    if not histories:
        return ""
    done = subprocess.run([KINGSLAYER, "check", str(histories[0].parent)], capture_output=True, text=True, check=False)
    if done.returncode not in (0, 3, 4) or "Traceback" in done.stderr:
        return f"exit code {done.returncode}: {done.stdout[:300]} {done.stderr[:300]}"
    return "" if "cut off" in done.stdout + done.stderr else "it does not say that the run was cut off"


def main(arguments: Sequence[str]) -> int:
    """Kill runs, and look at what is left."""
    kills, seed = (int(word) for word in arguments) if arguments else (100, 1)
    folder = Path(tempfile.mkdtemp(prefix="kills-"))
    folder.chmod(0o755)
    for backend in ("docker", "netns"):  # make the image, and whatever else stays on a machine
        words = ["run", "etcd", "--nodes", "1", "--time-limit", "9", "--nemesis", "none", "--backend", backend]
        subprocess.run([KINGSLAYER, *words, "--store", str(folder)], timeout=FIRST_S, check=True, capture_output=True)
    before, number = state(), str(uuid4())
    os.environ[SESSION] = number
    wrong = [told for each in range(seed, seed + kills) if (told := attack(each, folder))]
    del os.environ[SESSION]
    deadline = time.monotonic() + PATIENCE_S
    while (left := [*differences(before, state()), *left_running(number)]) and time.monotonic() < deadline:
        subprocess.run([KINGSLAYER, "clean"], capture_output=True, check=False)
        time.sleep(1)
    print("\n".join([f"{kills} kills, {len(wrong)} wrong histories, {len(left)} leftovers", *wrong, *left]))
    return bool(wrong or left)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
