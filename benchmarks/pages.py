"""How fast `kingslayer serve` is with a run of 1,000,000 operations, and with 100,000 runs. It needs Chromium."""

from __future__ import annotations

import re
import tempfile
import time
from pathlib import Path
from statistics import median
from urllib.request import urlopen

from tests.reports import stage

BROWSER = True
TINY = {"operations": 2_000, "runs": 100}
OPERATIONS = 1_000_000
RUNS = 100_000
ZOOM = """(key) => new Promise((done) => {
  requestAnimationFrame(() => { // before the page's own callback; the timer comes after layout and painting
    const start = performance.now();
    setTimeout(() => done(performance.now() - start));
  });
  document.querySelector("canvas").dispatchEvent(new KeyboardEvent("keydown", { key }));
})"""


def get(url: str) -> tuple[float, str]:
    """Return how many seconds a request took, and the answer."""
    start = time.perf_counter()
    with urlopen(url) as answer:  # noqa: S310 (our own server)
        text = answer.read().decode()
    return time.perf_counter() - start, text


def long_run(store: Path, operations: int) -> None:
    """Open a long run for the first time, and zoom in and out."""
    folder = stage.long_run(store, operations)
    print(f"exported file: {(folder.path / 'report.html').stat().st_size / 1e6:.2f} MB")
    with stage.serving(store) as server, stage.chromium() as browser:
        page = browser.new_page(viewport={"width": 1400, "height": 1200})
        page.goto(server.url)
        start = time.perf_counter()
        page.goto(server.of(folder))
        for what, text in (("usable, with the excerpt", "operations"), ("all operations", f"{operations:,}")):
            page.wait_for_selector(f"#shown:has-text('{text}')", timeout=300_000)
            print(f"{what}: after {time.perf_counter() - start:.1f} s")
        page.click("nav >> text=Timeline")
        steps_ms = [page.evaluate(ZOOM, key) for key in ("+" * 16 + "-" * 16) * 2]
        print(f"a step of the zoom: median {median(steps_ms):.0f} ms, at most {max(steps_ms):.0f} ms")
        (peak_kb,) = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{server.pid}/status").read_text())
        print(f"memory of the server: at most {int(peak_kb) * 1024 / 1e6:.0f} MB")


def many_runs(store: Path, runs: int) -> None:
    """Let the server build its index, and ask for each list."""
    stage.many(store, runs, 50)
    with stage.serving(store) as server:
        start = time.perf_counter()
        print(f"first page without an index: {get(server.url)[0]:.1f} s")
        while "not read yet" in get(server.url)[1]:
            time.sleep(1)
        print(f"index of {runs:,} runs: after {time.perf_counter() - start:.0f} s")
        for path in ("/", "/?verdict=error", "/?anomaly=full", f"/?skip={runs * 9 // 10}", "/tests", "/campaign"):
            print(f"{path}: {median(get(server.url + path)[0] for _ in range(5)) * 1e3:.0f} ms")


def main(operations: int = OPERATIONS, runs: int = RUNS) -> None:
    """Print the figures."""
    for measure, size in ((long_run, operations), (many_runs, runs)):
        with tempfile.TemporaryDirectory() as store:
            measure(Path(store), size)


if __name__ == "__main__":
    main()
