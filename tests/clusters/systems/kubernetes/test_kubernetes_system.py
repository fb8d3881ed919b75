"""The system Kubernetes without a server: its options, and what its answers mean."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest

from kingslayer.api.errors import Definite, Indefinite, UsageError
from kingslayer.clusters.systems.kubernetes import Kubernetes
from kingslayer.clusters.systems.kubernetes.election import _has_run_out
from kingslayer.clusters.systems.kubernetes.register import KubernetesRegister, _name
from kingslayer.clusters.systems.shared.http import HttpConnection, Reply


def answering(monkeypatch: pytest.MonkeyPatch, code: int, body: Any) -> KubernetesRegister:
    """Return a register whose server has one answer to every request."""

    async def request(*_: object, **__: object) -> Reply:
        return Reply(code, "", body if isinstance(body, bytes) else json.dumps(body).encode(), False, {})

    monkeypatch.setattr(HttpConnection, "request", request)
    return KubernetesRegister("")


@pytest.mark.parametrize(
    ("version", "options", "hint"),
    [("1.20.0", {}, "from 1.31 on"), ("", {"reads": "stale"}, "most-recent, any"), ("", {"image": "x"}, "--binary")],
)
def test_what_it_cannot_do_is_refused_before_anything_starts(version: str, options: dict[str, str], hint: str) -> None:
    """The hint says what is possible."""
    with pytest.raises(UsageError) as caught:
        Kubernetes(version, options)
    assert hint in caught.value.hint


@pytest.mark.parametrize(
    ("code", "body", "outcome"),
    [
        (409, {"code": 409, "message": "the object has been modified"}, Definite),
        (429, b"Too many requests, please try again later.", Definite),
        (500, {"code": 500, "message": "etcdserver: request timed out"}, Indefinite),
        (503, b"<html>", Indefinite),
        (504, {"code": 504, "message": "Timeout: request did not complete"}, Indefinite),
        (200, b'{"metadata": {', Indefinite),
    ],
)
def test_only_a_refused_write_fails(monkeypatch: pytest.MonkeyPatch, code: int, body: Any, outcome: Any) -> None:
    """After any other answer, etcd may have the write. A read has no effect, so it always fails."""
    register = answering(monkeypatch, code, body)
    with pytest.raises(outcome, match=str(code)):
        asyncio.run(register.write("k", 1))
    with pytest.raises(Definite):
        asyncio.run(register.read("k"))


def test_only_a_404_that_names_the_object_says_that_it_is_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    """A server that does not serve the path must not look as if it had lost the value."""
    assert asyncio.run(answering(monkeypatch, 404, {"code": 404, "details": {"name": _name("k")}}).read("k")) is None
    for body in (b"404 page not found", {"code": 404, "details": {}}, {"code": 404, "details": {"name": "default"}}):
        with pytest.raises(Definite, match="404"):
            asyncio.run(answering(monkeypatch, 404, body).read("k"))


def test_a_lease_runs_out_only_after_it_was_the_same_for_its_duration(monkeypatch: pytest.MonkeyPatch) -> None:
    """A renewal starts the time again, and a late answer with an older version proves nothing."""

    async def looks(*seen: tuple[float, int]) -> list[bool]:
        answers = []
        with monkeypatch.context() as patch:
            for time_s, version in seen:
                patch.setattr(asyncio.get_running_loop(), "time", lambda time_s=time_s: time_s)
                metadata = {"uid": "of this test", "resourceVersion": str(version)}
                answers.append(_has_run_out({"metadata": metadata, "spec": {"leaseDurationSeconds": 2}}))
        return answers

    assert asyncio.run(looks((50, 9), (51.9, 9), (52, 10), (53.9, 10), (54, 9), (54, 10))) == [False] * 5 + [True]
