"""A real browser clicks through every page."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Browser, Page, expect

from kingslayer.harness.run.store import HISTORY, REPORT, VERDICT, RunFolder
from kingslayer.history.op import Op
from kingslayer.history.verdict import Summary
from kingslayer.reports.html import render
from tests.reports import stage
from tests.reports.stage import Server
from tests.reports.test_report_html import EVIL, evil_run
from tests.tiny_benchmarks import assert_prints_figures, benchmarks_with

Runs = dict[str, RunFolder]
RED_PIXELS = """(canvas, [top, height]) => {
  const { data, width } = canvas.getContext("2d").getImageData(0, top, canvas.width, height), xs = [];
  for (let at = 0; at < data.length; at += 4) if (data[at] === 0xc3 && data[at + 1] === 0x28) xs.push(at / 4 % width);
  return xs;
}"""
expect.set_options(timeout=60_000)


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("store")


@pytest.fixture(scope="module")
def runs(store: Path) -> Runs:
    return {
        "stale": stage.simulated(store, "stale-reads"),
        "lock": stage.simulated(store, "lock-double-grant", workload="lock"),
        "valid": stage.simulated(store),
    }


@pytest.fixture(scope="module")
def server(store: Path, runs: Runs) -> Iterator[Server]:
    with stage.serving(store) as running:
        yield running


@pytest.fixture(scope="module")
def browser(runs: Runs) -> Iterator[Browser]:  # the runs come first: the browser occupies the event loop
    with stage.chromium() as running:
        yield running


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    """A window of 800 px, in which no script may fail or open a dialog."""
    problems: list[object] = []
    with browser.new_page(
        viewport={"width": 800, "height": 900}, permissions=["clipboard-read", "clipboard-write"]
    ) as opened:
        opened.on("pageerror", lambda error: problems.append(error))
        opened.on("dialog", lambda dialog: problems.append(dialog.message))
        opened.on("dialog", lambda dialog: dialog.dismiss())
        yield opened
    assert problems == []


def is_accessible(page: Page) -> None:
    """Assert that the page fits the window, and that axe finds no error in either theme."""
    assert page.evaluate("document.documentElement.scrollWidth") <= 800
    page.emulate_media(color_scheme="dark")
    dark = Axe().run(page, options={"runOnly": ["color-contrast"]})
    page.emulate_media(color_scheme="light")
    for found in (dark, Axe().run(page)):
        assert not found.violations_count, found.generate_report()


def lines(*events: Op) -> bytes:
    return msgspec.json.Encoder().encode_lines(events)


def test_a_proof_is_played_by_keyboard(page: Page, server: Server, runs: Runs) -> None:
    """Each step has its sentence and moves the cursor, and the address leads back to the same step."""
    page.goto(server.of(runs["stale"]))
    expect(page.locator(".note").first).to_have_text(re.compile("got .*, expected .*"))
    page.locator("[data-play]").first.press("Enter")
    page.keyboard.press("Enter")  # pause
    expect(page.locator("#sentence")).to_contain_text("1 of ")
    page.keyboard.press("Tab")
    for _ in range(3):
        page.keyboard.press("Enter")
    expect(page.locator("#sentence")).to_contain_text("It had to see")
    expect(page.locator(".bar.now.guilty")).to_have_count(1)
    expect(page.locator("#log .cursor")).to_contain_text(page.inner_text("#moment"))
    sentence = page.inner_text("#sentence")
    page.wait_for_url(re.compile(f"to=.*step={sentence[0]}"))
    page.reload()
    expect(page.locator("#sentence")).to_have_text(sentence)
    expect(page.locator("#running")).to_contain_text("key k")
    is_accessible(page)


def test_ticks_and_cards_lead_to_each_other(page: Page, server: Server, runs: Runs) -> None:
    """Every plot has red ticks; a click on one opens its card, which zooms the plots."""
    page.goto(server.of(runs["lock"]))
    expect(page.locator("#shown")).to_contain_text("operations")
    expect(page.locator(".case:visible").first.locator(".clashes")).to_have_count(2)
    ticks = [canvas.evaluate(RED_PIXELS, [20, 1]) for canvas in page.locator("canvas").all()]
    assert [bool(each) for each in ticks] == [True] * 5
    assert page.locator("canvas").first.evaluate(RED_PIXELS, [27, 300]), "the guilty operations are red"
    page.locator("#plot-rate canvas").click(position={"x": ticks[3][-1] - 1, "y": 20})
    page.wait_for_url(re.compile("(from|to)=.*anomaly="))
    expect(page.locator(f"#anomaly-{re.findall('anomaly=([0-9]+)', page.url)[0]} .guilty")).to_be_in_viewport(
        ratio=0.99
    )


def test_the_export_works_offline_and_on_paper(page: Page, server: Server, runs: Runs, tmp_path: Path) -> None:
    """The export is report.html; its filters need no server, and all cards are open in print."""
    page.goto(server.of(runs["stale"]))
    with page.expect_download() as download:
        page.click("#export")
    download.value.save_as(file := tmp_path / "run.html")
    assert file.read_bytes() == (runs["stale"].path / REPORT).read_bytes()
    page.context.set_offline(True)
    page.goto(file.as_uri())
    left = [op for op in runs["stale"].history().events if op.type != "invoke" and isinstance(op.process, int)]
    example = next(op for op in left if op.type == "ok")
    for name, field in (("node", "node"), ("outcome", "type"), ("key", "key"), ("process", "process")):
        value, box = getattr(example, field), page.locator(f"[name={name}]")
        (box.fill if name in ("key", "process") else box.select_option)(str(value))
        left = [op for op in left if getattr(op, field) == value]
        expect(page.locator("#shown")).to_have_text(f"{len(left):,} operations match.")
    page.emulate_media(media="print")
    page.evaluate("dispatchEvent(new Event('beforeprint'))")
    expect(page.locator(".case table:visible")).to_have_count(page.locator(".case").count())


def test_the_lists_lead_to_the_runs(page: Page, server: Server, runs: Runs) -> None:
    """Runs are filtered, compared and repeated, and both the tests and the grid open them."""
    page.goto(server.url)
    page.select_option("[name=faults]", "partition, kill")
    page.get_by_role("button", name="Filter").click()
    expect(page.locator("h1")).to_have_text("3 runs")
    is_accessible(page)
    page.get_by_role("button", name="Copy").last.click()
    expect(page.get_by_text("Copied")).to_be_visible()
    assert page.evaluate("navigator.clipboard.readText()").endswith("--option bug=stale-reads")
    for box in page.get_by_role("checkbox").all()[::2]:
        box.check()
    page.get_by_role("button", name="Compare").click()
    expect(page.locator(".differs", has_text="bug = stale-reads")).to_be_visible()
    is_accessible(page)
    for name in ("Tests", "Campaign"):
        page.get_by_role("link", name=name).click()
        expect(page.locator("a.valid").first).to_be_visible()
        is_accessible(page)
    page.locator("section", has_text="lock-double-grant").get_by_role("link").click()
    page.get_by_role("link", name="invalid").click()
    expect(page).to_have_url(server.of(runs["lock"]))


def test_a_run_is_followed_while_it_is_written(page: Page, server: Server, store: Path) -> None:
    """Leader, cut links and paused nodes show as their events come, also after half a line."""
    folder = stage.begun(store, "growing")
    faults: list[dict[str, Any]] = [
        {"kind": "partition", "unheard": {"n1": ["n2", "n3"]}},
        {"kind": "pause", "nodes": ["n4"]},
    ]
    first = lines(
        Op(0, 0, "status:n2", "ok", "status", "n2", value={"role": "leader", "term": EVIL}),
        Op(1, 1, 0, "invoke", "read"),
        Op(2, 10**6, 0, "ok", "read"),
    )
    later = lines(*(Op(3 + at, 10**9, "nemesis", "invoke", "inject", key=at, value=it) for at, it in enumerate(faults)))
    with folder.write(HISTORY, first + later[:20]).open("ab") as file:
        page.goto(f"{server.url}/live")
        expect(page.locator("#ring .leader .name")).to_have_text("n2")
        expect(page.locator("#progress")).to_contain_text("1 ok, 0 fail, 0 info. No fault")
        file.write(later[20:])
    expect(page.locator("#ring .cut")).to_have_count(2)
    expect(page.locator("#ring .paused .name")).to_have_text("n4")
    folder.write_json(VERDICT, Summary(verdict="unknown"))
    expect(page.locator("#ended")).to_be_visible()
    is_accessible(page)
    page.click("#ended")
    expect(page.locator(".status")).to_have_text("unknown")


def test_hostile_texts_stay_texts(page: Page, server: Server, store: Path, tmp_path: Path) -> None:
    """HTML, escapes and strings of 1 MB neither run nor widen the page, nor does a script in a stored report."""
    folder, huge = stage.begun(store, "<img src=x onerror=alert(1)>", options={EVIL: EVIL}), EVIL + "x" * 10**6
    folder.write("nodes/n1/server.log", huge)
    events = [Op(0, 0, 1, "invoke", "read", huge, huge), Op(1, 10**9, 1, "ok", "read", huge, huge, huge)]
    os.utime(folder.write(HISTORY, lines(*events)), (0, 0))
    page.goto(f"{server.url}/?verdict=unfinished")
    page.locator("tr", has_text="onerror").get_by_role("link").click()
    for place in ("#running", "#log", ".steps"):
        expect(page.locator(place)).to_contain_text("<script>alert(1)")
    assert len(page.content()) < 200_000
    assert page.evaluate("document.documentElement.scrollWidth") <= 800
    folder.write(REPORT, render(*evil_run()).replace("<main>", "<main><script>alert(3)</script>"))
    page.reload()
    expect(page.locator("#shown")).to_have_text("1 operations.")
    expect(page.locator("img")).to_have_count(0)
    assert "alert(3)" in page.content()
    folder.write(REPORT, render(*evil_run()).replace("<main>", "<META http-equiv=refresh content='0;/tests'>"))
    assert "refresh" not in page.request.get(page.url).text()


def test_a_broken_run_says_what_is_broken(page: Page, server: Server, store: Path) -> None:
    """A broken run is in the list, and its page names the file."""
    folder = stage.begun(store, "damaged")
    for name in (HISTORY, VERDICT):
        folder.write(name, b"\xff{\n")
    page.goto(server.url)
    page.get_by_role("link", name="broken").click()
    expect(page.locator("main")).to_contain_text(re.compile("cannot read .*verdict.json"))
    is_accessible(page)


@pytest.mark.parametrize("count", [20_000, pytest.param(1_000_000, marks=pytest.mark.soak)])
def test_a_long_run_is_whole_in_the_server_only(count: int, page: Page, server: Server, store: Path) -> None:
    """The file has the guilty key in full and says what it lacks; the server has every operation with its text."""
    folder = stage.long_run(store, count)
    assert (folder.path / REPORT).stat().st_size < 10**6
    page.goto(f"{(folder.path / REPORT).as_uri()}#key=k{count // 400}")
    expect(page.locator("#shown")).to_have_text("200 operations match.")
    expect(page.locator("#operations-note")).to_contain_text(f"of {count:,} operations")
    page.goto(f"{server.of(folder)}#at=1.23445")
    expect(page.locator("#shown")).to_have_text(f"{count:,} operations.")
    expect(page.locator("#running")).to_have_text("process 14 n5, key k6: write 1234")
    page.locator("canvas").first.press("+")
    page.wait_for_url(re.compile("from=0.617"))


@pytest.mark.parametrize("name", benchmarks_with("BROWSER"))
def test_a_benchmark_prints_figures(name: str, tmp_path: Path) -> None:
    """Each benchmark runs to its end at a tiny size."""
    assert_prints_figures(name, tmp_path)
