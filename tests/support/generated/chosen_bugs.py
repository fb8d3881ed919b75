"""A simulated system that has exactly the bugs that a test chooses, in each run and without any fault."""

from dataclasses import replace

from kingslayer import Indefinite
from kingslayer.clusters.systems.memory.clients import MemoryRegister
from kingslayer.clusters.systems.memory.system import Memory

SYSTEM = f"{__name__}:Chosen"
WRONG_VALUE = "value never written"
PANICS = ("defrag", "compact")
BUGS = (*PANICS, WRONG_VALUE)
"""Each bug has the name by which messages tell it from the others."""
FATAL_KEY = "fatal"
"""After a write of this key, the system stores nothing any more."""


def plan_of(runs):
    """Return the option `plan` for a list of sets of bugs. A run has the set that its seed selects."""
    return "/".join("+".join(sorted(bugs)) or "none" for bugs in runs)


class _Breakable(MemoryRegister):
    def __init__(self, replicas, replica, written):
        super().__init__(replicas, replica)
        self._written = written

    async def write(self, key, value):
        self._written.add(key)
        self._require_intact()
        await super().write(key, value)

    async def cas(self, key, old, new):
        self._require_intact()
        await super().cas(key, old, new)

    def _require_intact(self):
        if FATAL_KEY in self._written:
            raise Indefinite("broken for good")


class _Inventing(_Breakable):
    async def read(self, key):
        await super().read(key)
        return 987_654_321


class Chosen(Memory):
    """The system `memory` with registers only."""

    info = replace(Memory.info, options={"plan": ()}, bugs={}, bug_facets={})

    def __init__(self, version="", options=None):
        super().__init__(version, options)
        runs = options.get("plan", "none").split("/")
        self._chosen = runs[int(options.get("seed", 0)) % len(runs)].split("+")
        self._written = set()
        self.facets = {"register": self._register}

    async def boot(self, nodes):
        await super().boot(nodes)
        for name in PANICS:
            if name in self._chosen:
                nodes[0].log(f"panic: cannot {name}")

    def _register(self, node, options):
        register = _Inventing if WRONG_VALUE in self._chosen else _Breakable
        return register(self._replicas, self._replica(node), self._written)
