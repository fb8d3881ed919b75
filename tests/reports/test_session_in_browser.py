"""The page of pytest sessions in a real browser, as somebody sees it who has downloaded an artifact."""

import shutil
import sys

from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from tests import inner
from tests.harness.plugin.test_session_page import MEMORY, MIXED
from tests.reports import stage

SEVERAL_PROMISES = """
def test_stale_release(run_workload):
    run_workload("lock", nemesis="none", options={"bug": "lock-foreign-release", "cycles": "all"}, concurrency=12)
"""


def test_one_click_leads_from_each_failure_to_its_proof(tmp_path):
    """Failures link to their proofs, on a session's page and for shards that moved before or after `report`."""
    (tmp_path / "test_own.py").write_text(MIXED + SEVERAL_PROMISES)
    for shard, tests in (("a #1", "stale"), ("b", "not stale")):
        argv = [sys.executable, "-m", "pytest", *MEMORY, "-k", tests, f"--cluster-store=first/{shard}"]
        assert inner.run(argv, cwd=tmp_path, check=False).returncode == 1
    shutil.copytree(tmp_path / "first", tmp_path / "second")  # links become copies, as in GitHub's artifacts
    shutil.rmtree(tmp_path / "first")
    inner.run([stage.COMMAND, "report", "a #1", "b"], cwd=tmp_path / "second", check=True)
    downloaded = (tmp_path / "second").rename(tmp_path / "third")
    with stage.chromium() as browser:
        page, errors = browser.new_page(viewport={"width": 800, "height": 900}), []
        page.on("pageerror", lambda error: errors.append(error))
        for folder in ("a #1/latest-session", "all-sessions"):
            page.goto((downloaded / folder / "results.html").as_uri())
            kinds = page.locator(".findings a.invalid").all_inner_texts()
            assert page.locator(".findings a[href*='#anomaly=']").count()
            for kind in kinds:
                page.get_by_role("link", name=kind, exact=True).first.click()
                expect(page.locator(f".anomaly:has(h3:has-text('{kind}')) .proof").first).to_be_in_viewport()
                page.go_back()
            assert ("deselected" in page.text_content("#untested")) == (folder != "all-sessions")
        assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
        assert [violation["id"] for violation in Axe().run(page).response["violations"]] == []
        assert errors == []
