"""A test's requests to a primitive of the user's."""

from __future__ import annotations

import inspect
from functools import partial
from typing import Any

import msgspec

from kingslayer.api.errors import UsageError
from kingslayer.primitives.signatures import GRANTS, KEYS
from kingslayer.workloads.own.keys import Granted, Key, OwnKeys
from kingslayer.workloads.own.workload import OwnWorkload
from kingslayer.workloads.requests.base import Answer, Requests


class OwnRequests(Requests):
    """Has one method for each operation of the primitive, with the arguments of the system's client."""

    def __getattr__(self, f: str) -> Any:
        if f.startswith("_") or f not in self._keys.signatures:
            raise AttributeError(f"the primitive has no operation {f!r}; it has {', '.join(self._keys.signatures)}")
        return partial(self._request, f)

    @property
    def _keys(self) -> OwnKeys:
        workload = self._memory.workload
        assert isinstance(workload, OwnWorkload)
        return workload.keys

    def _request(self, f: str, /, *positional: Any, **named: Any) -> Answer:
        keys = self._keys
        names = keys.signatures[f].operation.arguments
        parameters = [inspect.Parameter(name, inspect.Parameter.POSITIONAL_OR_KEYWORD) for name in names]
        try:
            arguments = inspect.Signature(parameters).bind(*positional, **named).arguments
        except TypeError as error:
            raise UsageError(f"{f}: {error}", f"call it as {f}({', '.join(names)})") from None

        grants = [self._granted(value) for name, value in arguments.items() if name in GRANTS]
        key_names = [*(granted.key for granted in grants), *(arguments[name] for name in names if name in KEYS)]
        key = self._key(key_names)
        chosen = {name: msgspec.to_builtins(value) for name, value in arguments.items() if name not in KEYS | GRANTS}

        actor = str(self._channel.process)
        call = keys.call(f, key, actor, grants[0].details if grants else None, chosen)
        sent = self._channel.send(call, grants[0].process if grants else None)
        if sent.outcome == "info":
            keys.note_unknown(call, key)
        if sent.outcome != "ok":
            return sent.answer()

        key = keys.note_success(call, key, actor, sent.recorded, sent.process)
        if f not in keys.granting_fs:
            return sent.answer(sent.returned)
        details: Granted | None = key.grants[actor][-1] if key.grants[actor] else key.claim_by_other
        return self._remember(sent, sent.returned, key.name, details)

    def _key(self, names: list[Any]) -> Key:
        """Return the key of a request. One without a key of its own is about the test's first key."""
        name = getattr(names[0], "id", names[0]) if names else next(iter(self._memory.names), "own")
        self._memory.names[name] = name
        return self._keys.named(name)
