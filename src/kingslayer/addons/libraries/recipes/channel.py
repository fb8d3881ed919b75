"""One instance of a user's class as the channel of a built-in lock, election or task queue.

DescribedFacet sits on top of it, as on an HTTP client. So a class polls, and refuses, by the rules of a description.
"""

from __future__ import annotations

import re
import reprlib
import secrets
from collections.abc import AsyncIterator
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.addons.libraries.library.instance import WorkerRecipe
from kingslayer.addons.libraries.recipes.built_in import BuiltInUse
from kingslayer.addons.libraries.recipes.client import InstanceClient
from kingslayer.addons.libraries.recipes.switches import ThreadSwitches
from kingslayer.api.errors import ContractError
from kingslayer.api.facet_values import TRIAL_PREFIX, Claim, Grant, Leadership, Task, TaskStatus
from kingslayer.api.plain_values import as_type, plain
from kingslayer.clusters.systems.described.facet import AnsweredNo, Arguments, Unsupported
from kingslayer.clusters.systems.described.methods import Method

_SUFFIX: Final = re.compile(r"_[0-9a-f]{6}$")


def new_suffix() -> str:
    """Return what sets the keys of a run apart from those of all others."""
    return f"_{secrets.token_hex(3)}"


class InstanceChannel(InstanceClient):
    """Passes each method the arguments that it names, and completes its result to the facet's value.

    Args:
        key_suffix: is added to each key and each task that the instance gets.
    """

    def __init__(self, recipe: WorkerRecipe, use: BuiltInUse, key_suffix: str, switches: ThreadSwitches | None) -> None:
        super().__init__(recipe, switches)
        self.source = use.class_name
        self._use = use
        self._key_suffix = key_suffix

    async def ask(self, method: Method, arguments: Arguments) -> Any:
        """See Channel."""
        if method.name not in self._use.arguments:
            raise Unsupported
        sent = {name: self._for_instance(name, value) for name, value in arguments.items()}
        result = await self._perform(method.name, **{name: sent[name] for name in self._use.arguments[method.name]})

        if method.struct is not None or method.name == "is_held":
            if not result:
                raise AnsweredNo("refused", None)
            return self._value_of(method, sent, result)
        if method.name == "submit" and "server_ids" in self._use.features and result is not False:
            return result
        if isinstance(plain(result), int) and not result:  # False, or a count of no rows
            raise AnsweredNo("refused", None)
        return None

    def stream(self, method: Method, arguments: Arguments) -> AsyncIterator[Any]:
        """Raise Unsupported, so that the facet polls `leader`."""
        raise Unsupported

    def _for_instance(self, name: str, value: Any) -> Any:
        """Return an argument as the instance knows it."""
        suffix = self._key_suffix
        if isinstance(value, Task):
            payload = value.payload + suffix if isinstance(value.payload, str) else value.payload
            return replace(value, id=value.id + suffix, payload=payload)
        if isinstance(value, Claim):
            return value.id  # see `_claim_in_history`
        is_task_name = name == "task" and value is not None and "server_ids" not in self._use.features
        return f"{value}{suffix}" if is_task_name or name in ("key", "election") else value

    def _value_of(self, method: Method, sent: Arguments, result: Any) -> Any:
        """Return the facet's value for a result that is no refusal. Raise ContractError if it has none."""
        if method.name == "is_held":
            return True
        text = as_type(result, str)
        is_text = isinstance(text, str)
        is_yes = plain(result) == 1  # True, or a count of one row

        if method.struct is Claim and (is_text or isinstance(result, Claim)):
            return self._claim_in_history(Claim(text, sent["worker"]) if is_text else result)
        if method.struct and isinstance(result, method.struct):
            return result
        if method.struct is Grant and (is_text or is_yes):
            return Grant(sent["key"], text if is_text else secrets.token_hex(8))
        if method.name == "campaign" and is_yes:
            return Leadership(sent["candidate"])
        if method.name == "leader" and is_text:
            return Leadership(text)
        if method.struct is TaskStatus and is_text:
            return {"state": text}

        what = f"{self.source}.{method.name} returned {reprlib.repr(result)}"
        raise ContractError(what, "`kingslayer docs primitives` lists the results of each method")

    def _claim_in_history(self, claim: Claim) -> Claim:
        """Return a claim without the suffix of its task. Its `id` is the original, which later reports get back."""
        task = str(as_type(claim.task, str))
        if task.endswith(self._key_suffix):
            task = task.removesuffix(self._key_suffix)
        elif _SUFFIX.search(task) and "server_ids" not in self._use.features:
            # A library's files outlive a run. A task that an earlier run has left there is no phantom.
            task = TRIAL_PREFIX + task
        return replace(claim, task=task, id=claim)
