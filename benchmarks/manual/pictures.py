"""Take the pictures in docs/images: python -m benchmarks.manual.pictures

The live page shows real nodes, so this needs network namespaces or Docker.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
import time
from pathlib import Path

from playwright.sync_api import Page

from kingslayer.harness.run.store import RunFolder
from tests.reports import stage
from tests.source import ROOT


def save(page: Page, name: str, height_px: int) -> None:
    """Save the upper part of the window, after the next frame."""
    page.evaluate("new Promise((done) => requestAnimationFrame(() => setTimeout(done)))")
    page.screenshot(path=ROOT / f"docs/images/{name}.png", clip={"x": 0, "y": 0, "width": 1280, "height": height_px})
    print(f"docs/images/{name}.png")


def save_session(page: Page) -> None:
    """Run the suite on a simulated system with a bug, and take the picture of its page."""
    with tempfile.TemporaryDirectory() as folder:
        options = ["system=coordinator", "backend=simulated", "option=bug=read-by-belief", "rate=40", "seed=1"]
        argv = [sys.executable, "-m", "pytest", "--cluster=5", *(f"--cluster-{option}" for option in options)]
        subprocess.run(argv, cwd=folder, stdout=subprocess.DEVNULL, check=False)
        page.goto(Path(folder, "store/latest-session/results.html").as_uri())
        save(page, "session", 860)


def begins_with_stale_read(folder: RunFolder) -> bool:
    """Return whether a run's first anomaly is a stale read, which a newcomer understands most easily."""
    summary = folder.summary()
    return bool(summary and summary.anomalies and summary.anomalies[0].kind == "stale read")


def main(store: Path) -> None:
    """Do some runs, and take their pictures."""
    for workload in ("register", "lock", "watch"):
        for nemesis in ((), ("partition",), ("pause", "kill")):
            stage.simulated(store, "split-brain", workload=workload, nemesis=nemesis)
    lock = stage.simulated(store, "lock-double-grant", workload="lock")
    given = {
        "system": "coordinator",
        "nodes": 3,
        "nemesis": ("partition", "pause"),
        "time_limit_s": 15,
        "interval_s": 4,
    }
    tries = (stage.simulated(store, "read-by-belief", seed=seed, op_timeout_s=0.3, **given) for seed in range(100))
    stale = next(filter(begins_with_stale_read, tries))
    with stage.serving(store) as server, stage.chromium() as browser:
        page = browser.new_page(viewport={"width": 1280, "height": 1000})
        save_session(page)
        for name, url in (
            ("runs", server.url),
            ("campaign", f"{server.url}/campaign"),
            ("lock", server.of(lock)),
            ("report", server.of(stale)),
        ):
            page.goto(url)
            save(page, name, 760)
        page.fill("#search", "term")
        page.locator("[data-zoom]").first.click()
        save(page, "timeline", 1000)
        argv = [stage.COMMAND, "run", "coordinator", "--time-limit", "20", "--seed", "1", "--store", str(store)]
        with subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as run:
            while run.poll() is None and (store / "latest").samefile(stale.path):
                time.sleep(0.1)
            page.emulate_media(color_scheme="dark")
            page.goto(f"{server.url}/live")
            page.wait_for_selector("#ring .cut", state="attached", timeout=120_000)
            page.wait_for_timeout(1500)  # until the band of the fault has some width
            save(page, "live", 720)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(temporary))
