"""Finds the writes that failed only because a Docker node sees the user's machine read-only."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final

import msgspec

from kingslayer.clusters.packages.project import Project
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.judging.stacks import LINE_CHARS_MAX
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.store import RunFolder
from kingslayer.history.doubts import REFUSED_WRITE, Doubt
from kingslayer.history.op import DOUBT, RUN
from kingslayer.nemesis import parts_for

READ_ONLY: Final = re.compile("read-only file ?system|write a readonly database", re.IGNORECASE)


def record(cluster: Cluster, folder: RunFolder, recorder: Recorder, families: Collection[str]) -> None:
    """Record a doubt if a log shows a write to a read-only file system outside the node's folder.

    `families` are the fault families of the run.
    """
    project: Project | None = getattr(cluster.backend, "project", None)
    if cluster.backend.name != "docker" or project is None:
        return

    # A fault of the node's own disk gives the same error, and must not excuse what it provokes. So in a run with such
    # faults, the line must name a file of the project.
    required_path = f"{project.folder}/" if "disk" in parts_for(families, lacks=()) else ""
    logs = folder.logs()
    for name, node in cluster.nodes.items():
        for line in "\n".join(logs.get(name, {}).values()).splitlines():
            if required_path in line and node.folder not in line and READ_ONLY.search(line):
                text = (
                    f"{name} could not write a file, because Docker nodes see your machine read-only: "
                    f"{line.strip()[:LINE_CHARS_MAX]}. Let the server write below {{folder}}, or use the backend netns"
                )
                recorder.record(RUN, "info", DOUBT, None, None, msgspec.to_builtins(Doubt(text, REFUSED_WRITE)))
                return
