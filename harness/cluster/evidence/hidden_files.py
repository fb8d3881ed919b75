"""Finds the files that a server missed only because a Docker node sees just a part of the user's machine."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.store import RunFolder
from kingslayer.history.doubts import HIDDEN_FILE, Doubt
from kingslayer.history.op import DOUBT, RUN

if TYPE_CHECKING:
    from kingslayer.clusters.backends.host_view import HostView


def record(cluster: Cluster, folder: RunFolder, recorder: Recorder) -> None:
    """Record a doubt if a log says that a file is missing, and this machine has that file."""
    view: HostView | None = getattr(cluster.backend, "view", None)
    if view is None:
        return

    for name, logs in folder.logs().items():
        if missed := view.missed_in("\n".join(logs.values())):
            doubt = Doubt(f"{name} could not find a file: {missed}", HIDDEN_FILE)
            recorder.record(RUN, "info", DOUBT, None, None, msgspec.to_builtins(doubt))
            return
