"""A reference to code in a higher layer."""

from __future__ import annotations

import pkgutil
from dataclasses import dataclass
from functools import cached_property
from typing import Any


@dataclass(frozen=True)
class Code:
    """Names an object as "module:name", like an entry point.

    A primitive owns code in each layer, but all layers import the primitive. And `kingslayer check` must not pay for
    the import of a client. A test loads each reference.
    """

    name: str

    @cached_property
    def loaded(self) -> Any:
        """The object, which is imported at its first use."""
        return pkgutil.resolve_name(self.name)
