"""`kingslayer serve` over HTTP: who may ask, which files it reads, and its index."""

from __future__ import annotations

import http.client
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import pytest

from kingslayer.addons.serve.index import Index
from kingslayer.harness.run.store import VERDICT
from kingslayer.history.verdict import Summary
from tests import inner
from tests.reports import stage
from tests.reports.stage import Server


class Answer(NamedTuple):
    status: int
    text: str
    headers: http.client.HTTPMessage


def ask(server: Server, path: str, method: str = "GET", **headers: str) -> Answer:
    with closing(http.client.HTTPConnection("127.0.0.1", int(server.url.rpartition(":")[2]))) as connection:
        connection.request(method, path, headers=headers)
        answer = connection.getresponse()
        return Answer(answer.status, answer.read().decode(), answer.headers)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    store = tmp_path_factory.mktemp("outside") / "store"
    stage.many(store, 60, 2)
    (store / "link").symlink_to(stage.begun(store.parent, "secret", "run").path.parent)
    with stage.serving(store) as running:
        yield running


def test_other_sites_are_refused(server: Server) -> None:
    """A request with a foreign Host or Origin gets nothing."""
    assert ask(server, "/", Host="localhost:1").status == 200
    for headers in ({"Host": "evil.example"}, {"Host": "127.0.0.1.evil.example:1"}, {"Origin": "http://evil.example"}):
        assert ask(server, "/", **headers).status == 403


def test_a_change_needs_the_token(server: Server) -> None:
    """The token in the address becomes a cookie, which works for the server's own pages only."""
    assert [ask(server, path, "POST").status for path in ("/index", "/index?token=%C3%A4")] == [403, 403]
    greeted = ask(server, f"//evil.example?token={server.token}&a=b").headers
    assert greeted["Location"] == "/evil.example?a=b"
    cookie = greeted["Set-Cookie"].partition(";")[0]
    assert ask(server, "/index", "POST", Cookie=cookie, Origin="http://localhost:1").status == 403
    assert ask(server, "/index", "POST", Cookie=cookie, Origin=server.url).status == 303
    assert "60 runs" in ask(server, "/").text


def test_other_addresses_need_the_token(tmp_path: Path) -> None:
    """If other machines can reach the server, it shows nothing without the token, whatever Host says."""
    with stage.serving(tmp_path, "--host", "0.0.0.0") as server:
        assert ask(server, "/").status == 403
        cookie = ask(server, f"/?token={server.token}").headers["Set-Cookie"].partition(";")[0]
        assert "no run" in ask(server, "/", Cookie=cookie).text


def test_nothing_outside_of_the_store_is_read(server: Server) -> None:
    """Neither links nor dots lead out of it."""
    for path in ("link/run", "../secret", "system0/..", "%2e%2e/secret", "a%00/b", "../secret/run", "/etc", "a" * 300):
        assert ask(server, f"/runs/{path}/").status == 404, path
        assert ask(server, f"/compare?run={path}&run={path}").status == 404, path


def test_lists_are_filtered_and_paged(server: Server) -> None:
    """Filters combine, a page has 50 runs, and a test shows its last 20."""
    counts = {"": 50, "skip=50": 10, "verdict=error": 6, "verdict=error&system=system1": 0, "anomaly=ful": 6}
    assert {query: ask(server, f"/?{query}").text.count('name="run"') for query in counts} == counts
    assert ask(server, "/tests").text.count('href="/runs/') == 40
    assert [ask(server, path).status for path in ("/?skip=x", "/compare", "/nothing")] == [400, 400, 404]


def test_wrong_arguments_are_explained(server: Server, tmp_path: Path) -> None:
    """A missing store and a port that is taken end with a hint and exit code 2."""
    for words in (["missing"], [".", "--port", server.url.rpartition(":")[2]]):
        done = inner.run([stage.COMMAND, "serve", *words], cwd=tmp_path, capture_output=True, text=True)
        assert (done.returncode, "hint:" in done.stderr) == (2, True)


def test_the_index_follows_the_files(tmp_path: Path) -> None:
    """Runs begin, end and are removed, and a lost or damaged index is built again."""
    store, file = tmp_path / "store", tmp_path / "index"
    index = Index(store, file)

    def verdicts() -> list[str]:
        assert index.refresh() == 0
        return [run.verdict for run in index.runs({}, 9)]

    folder = stage.begun(store, "a")
    assert verdicts() == ["running"]
    folder.write(VERDICT, "{")
    assert verdicts() == ["broken"]
    folder.write(VERDICT, '{"format": 99}')
    assert verdicts() == ["newer"]
    folder.write_json(VERDICT, Summary(verdict="valid"))
    assert verdicts() == ["valid"]
    file.unlink()
    assert verdicts() == ["valid"]
    file.write_bytes(b"no database" * 1000)
    assert verdicts() == ["valid"]
    shutil.rmtree(store / "a")
    assert verdicts() == []
