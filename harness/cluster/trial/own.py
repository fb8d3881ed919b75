"""Tries a user's primitive: sends each of its operations, and lets its promises judge the answers."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from typing import Any

from msgspec import UNSET

from kingslayer.api.errors import Definite, OpError
from kingslayer.api.facet_values import TRIAL_PREFIX
from kingslayer.api.facets import Facet
from kingslayer.checkers.own.checker import OwnPromise
from kingslayer.harness.cluster.trial.calls import CALL_S, TrialCalls
from kingslayer.harness.run.signals.computing import computing
from kingslayer.history.history import History
from kingslayer.history.op import Call, EventType, Op
from kingslayer.primitives.primitive import Primitive
from kingslayer.workloads.own.client import OwnClient
from kingslayer.workloads.own.keys import Key, OwnKeys
from kingslayer.workloads.own.target import CLAIMS_MAX


class OwnTrial:
    """The calls of one client, with their history."""

    def __init__(self, primitive: Primitive, calls: TrialCalls) -> None:
        self._primitive = primitive
        self._calls = calls
        self._keys = OwnKeys(primitive, calls.info.features_of(primitive.extends), CALL_S, has_cas=calls.info.has_cas)
        self._events: list[Op] = []
        self._begin_ns = time.monotonic_ns()

    async def run(self, connect: Callable[[], Facet]) -> None:
        """Send each operation on a key of its own. Raise AnswerMissing if a call gets no answer."""
        keys = self._keys
        client = OwnClient(await self._calls.open(connect), keys.signatures)
        if keys.may_need_company and await self._waits_alone(client):
            self._calls.skipped.append(f"{keys.first_f} waits for other clients, so no other operation was called")
            return
        for f in dict.fromkeys((keys.first_f, *self._primitive.operations)):
            key = keys.new(f"{TRIAL_PREFIX}{self._primitive.name}-")
            await self._send(client, keys.first_f, key, although="it is the first change of a new key")
            if f in keys.of_holders:
                await self._take(client, key)
            if f in keys.of_holders and not key.grants["a"]:
                self._calls.skipped.append(f"{f}: not called, because {keys.granting_fs[0]} was refused")
            elif f != keys.first_f:
                await self._send(client, f, key)

        self._calls.skipped.append("could not check that requests are sent only once: the primitive is your own")
        with computing():
            self._judge()

    async def _waits_alone(self, client: OwnClient) -> bool:
        """Return whether the first operation of a single client is refused, or is left waiting."""
        keys = self._keys
        call = keys.call(keys.first_f, keys.new(f"{TRIAL_PREFIX}{self._primitive.name}-"), "a")
        self._record("invoke", call, call.value)
        try:
            async with asyncio.timeout(CALL_S):
                self._record("ok", call, await client.invoke(call))
        except TimeoutError:
            return True
        except OpError as error:  # any error but a refusal comes again, and is then reported
            self._events.clear()
            return error.observed is not UNSET
        return False

    async def _take(self, client: OwnClient, key: Key) -> None:
        """Ask until the only actor, "a", has a grant of the key. A queue first hands out the tasks of earlier calls."""
        for _ in range(CLAIMS_MAX):
            if not key.grants["a"]:
                await self._send(client, self._keys.granting_fs[0], key)

    async def _send(self, client: OwnClient, f: str, key: Key, although: str = "") -> None:
        """Make a call. A refusal is a mistake only if `although` says why the call must succeed."""
        latest_grant = next(reversed(key.grants["a"]), None)
        call = self._keys.call(f, key, "a", latest_grant)
        self._record("invoke", call, call.value)
        with self._calls.noting(f, needed=True, although=although):
            try:
                async with asyncio.timeout(CALL_S):
                    result = await client.invoke(call)
            except Definite as error:
                # Without `observed`, the error is a failure, and not the service's answer "no".
                if although or error.observed is UNSET:
                    raise
                self._record("fail", call, call.value)
            else:
                self._record("ok", call, result)
                self._keys.note_success(call, key, "a", result, process=0)

    def _record(self, kind: EventType, call: Call, value: Any) -> None:
        event = Op(
            index=len(self._events),
            time=time.monotonic_ns() - self._begin_ns,
            process=0,
            type=kind,
            f=call.f,
            key=call.key,
            value=value,
            observed=None if kind == "fail" else UNSET,
        )
        self._events.append(event)

    def _judge(self) -> None:
        """Check each promise against the recorded calls. A broken or unjudgeable promise is a mistake."""
        history = History(self._events)
        for promise in self._primitive.promises:
            verdict = OwnPromise(self._primitive, promise, needs_evidence=False).check(history)
            for anomaly in verdict.anomalies[:1]:
                self._calls.note_mistake(promise.name, f"is broken by one client, without faults: {anomaly.summary}")
            for check in verdict.checks:
                if check.is_missing:
                    self._calls.note_mistake(promise.name, f"cannot be judged: {check.why}")
