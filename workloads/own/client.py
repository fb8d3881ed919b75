"""Sends the calls of a user's primitive through its facet."""

from __future__ import annotations

from collections.abc import Mapping
from types import NoneType
from typing import Any

import msgspec

from kingslayer.api.errors import ContractError, Definite
from kingslayer.api.facets import Facet
from kingslayer.api.plain_values import plain
from kingslayer.history.op import Call
from kingslayer.primitives.operation import Role
from kingslayer.primitives.signatures import OperationSignature
from kingslayer.workloads.workload import FacetClient


class OwnClient(FacetClient):
    """Converts between the JSON of a history and the types of a facet's methods."""

    def __init__(self, facet: Facet, signatures: Mapping[str, OperationSignature]) -> None:
        super().__init__(facet)
        self._signatures = signatures

    async def invoke(self, call: Call) -> Any:
        """Perform one call, and return its result as JSON."""
        signature = self._signatures[call.f]
        method = getattr(self._facet, call.f, None)
        if method is None:
            hint = f"add `async def {call.f}({', '.join(('self', *signature.arguments))})`"
            raise ContractError(f"the system's client has no method {call.f}", hint)

        # The only argument that a call's value lacks is its key.
        values = call.value or {}
        arguments = [_typed(values.get(name, call.key), kind) for name, kind in signature.arguments.items()]
        result = await method(*arguments)

        # A built-in `release` says no with False, and so may any method that has no result.
        has_no_result = signature.returns is NoneType
        is_of_holder = signature.operation.role in (Role.RENEW, Role.END)
        if result is False and (has_no_result or is_of_holder):
            raise Definite("refused", None)
        if has_no_result:
            return None
        try:
            return msgspec.to_builtins(msgspec.convert(plain(result), signature.returns))
        except (msgspec.ValidationError, TypeError) as error:  # TypeError: the result has no JSON form
            what = f"{call.f} of the system returned {result!r}: {error}"
            raise ContractError(what, "correct the method, or `returns` of its Operation") from None


def _typed(value: Any, kind: Any) -> Any:
    """Return a recorded struct, such as a Claim, as an object again."""
    return msgspec.convert(value, kind) if isinstance(value, dict) else value
