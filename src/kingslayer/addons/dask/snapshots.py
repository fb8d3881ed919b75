"""Takes a snapshot of each build that a batch tests. Later changes on the driver do not reach the workers."""

from __future__ import annotations

import hashlib
import os
import secrets
import threading
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import msgspec

from kingslayer.addons.dask import archive
from kingslayer.addons.dask.slot import ExpectedBuild
from kingslayer.addons.dask.worker import BuildDelivery
from kingslayer.api.errors import ClusterError
from kingslayer.clusters.packages.shipment import Shipment
from kingslayer.harness.run.commits import COMMIT, commit_of
from kingslayer.harness.session.builds import fingerprints
from kingslayer.harness.session.builds.identity import image_id
from kingslayer.harness.session.builds.inputs import BuildInputs
from kingslayer.options.config import RunConfig


class BuildSnapshot(NamedTuple):
    """A build at one moment.

    Attributes:
        name: identifies `delivery` on the workers. No other batch uses the name.
        delivery: the encoded `BuildDelivery`, which each worker gets once.
        expected: goes to the worker with each run.
    """

    name: str
    delivery: bytes
    expected: ExpectedBuild


class _Packed(NamedTuple):
    """The name and the delivery of a `BuildSnapshot`, and whether the delivery has the build's files."""

    name: str
    delivery: bytes
    has_files: bool


class Snapshots:
    """The snapshots of one session.

    Attributes:
        batch: the prefix of the names of all these snapshots.
    """

    def __init__(self, log: Callable[[str], None]) -> None:
        self.batch = secrets.token_hex(8)
        self._log = log
        self._kingslayer = fingerprints.of_kingslayer()
        self._taken: dict[str, BuildSnapshot] = {}
        self._packed: dict[str, _Packed] = {}
        self._deliveries: dict[str, bytes] = {}
        self._descriptions: dict[str, str] = {}
        self._lock = threading.Lock()

    def of(self, config: RunConfig) -> BuildSnapshot:
        """Return the snapshot of a run's build. It is taken for the first run that has this build.

        Raises:
            ClusterError: a file of the build cannot be read.
            UsageError: the description must decide about a hidden file.
        """
        with self._lock:
            try:
                key = self._key(config)
                if key not in self._taken:
                    self._taken[key] = self._take(config)
            except OSError as error:
                message = f"the build of {config.system} cannot be read: {error}"
                raise ClusterError(message, "fix the cause, then run the same command again") from error
            return self._taken[key]

    def _key(self, config: RunConfig) -> str:
        """Return a key made of the settings that determine a run's build.

        An option counts if the description has a placeholder for it, or if its value is an existing path.
        """
        description = os.path.abspath(config.system)
        if description not in self._descriptions:
            is_described = description.endswith(".toml") and os.path.isfile(description)
            self._descriptions[description] = Path(description).read_text() if is_described else ""

        # The names are relative, and a session runs the cases of each project in that project's folder.
        settings: list[object] = [os.getcwd()]
        settings += [config.system_and_version(), config.binary, config.image, config.upgrade_to]
        settings += [config.hosts, config.subject_options.get("bin"), config.subject_options.get("args")]
        settings.append(config.workload_file())
        for name, value in sorted(config.options.items()):
            if f"{{{name}}}" in self._descriptions[description] or os.path.exists(str(value)):
                settings.append((name, value))
        return repr(settings)

    def _take(self, config: RunConfig) -> BuildSnapshot:
        inputs = BuildInputs(config)
        for image in sorted(inputs.images):
            if not image_id(image):
                self._log(f"this machine has no image {image}, so it cannot be compared with the workers' images")

        # A stored run or a case may spell the same version and paths differently. It must still get the same files.
        project = inputs.project
        paths = sorted(map(os.path.abspath, inputs.paths))
        files = repr((os.getcwd(), paths, inputs.import_roots, project.folder, project.listed, project.local))
        if files not in self._packed:
            self._packed[files] = self._pack(config, inputs)
        packed = self._packed[files]

        unsent = fingerprints.of_unsent(inputs, is_sent=packed.has_files)
        return BuildSnapshot(packed.name, packed.delivery, ExpectedBuild(self._kingslayer, unsent, inputs.absolute))

    def _pack(self, config: RunConfig, inputs: BuildInputs) -> _Packed:
        """Pack a build for the dask workers. If it cannot be sent, log why, and return a delivery without files."""
        shipment = Shipment(inputs.project)
        try:
            packed = archive.pack(inputs.paths, shipment)
        except archive.CannotSend as reason:
            self._log(f"the build of {config.system} is not sent, because {reason}. Each worker needs its own copy")
            packed = None
        else:
            sent = [path.parent.resolve() / path.name for path in inputs.paths]
            shipment.require_decisions(sent, "the dask workers")
            if omissions := shipment.omissions(sent, "the dask workers"):
                self._log(omissions)

        roots = [str(root) for root in inputs.import_roots]
        delivery = msgspec.msgpack.encode(BuildDelivery(packed, os.getcwd(), roots, {COMMIT: commit_of(config)}))
        name = f"{self.batch}-{hashlib.sha256(delivery).hexdigest()}"
        delivery = self._deliveries.setdefault(name, delivery)  # systems in one folder share it
        return _Packed(name, delivery, has_files=packed is not None)
