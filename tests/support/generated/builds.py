"""A system whose bugs are in a file of the current folder. Earlier releases can run it."""

import json
from dataclasses import replace
from pathlib import Path

from kingslayer.clusters.systems.memory.bugs import BUGS
from kingslayer.clusters.systems.memory.system import Memory
from tests.support.generated.servers import Generated

FILE = Path("build.json")


class Planted(Memory):
    """The system `memory` with each planted bug that the file lists."""

    def _class(self, correct):
        bugs = [BUGS[name] for name in json.loads(FILE.read_text()) if issubclass(BUGS[name], correct)]
        bugs.sort(key=lambda bug: -len(bug.__mro__))
        return type("Bugs", tuple(bugs), {}) if bugs else correct


class Tabled(Generated):
    """The generated server whose case is in the file."""

    info = replace(Memory.info, options={})

    def __init__(self, version, options):
        super().__init__(version, {"case": FILE.read_text()})
