"""Tells a container or an emulator which run to execute."""

from __future__ import annotations

import os
from collections.abc import Collection, Sequence
from pathlib import Path

import msgspec

from kingslayer.api.capabilities import services_of
from kingslayer.api.protocols import System
from kingslayer.clusters.cache import cache_folder
from kingslayer.clusters.packages import answers
from kingslayer.harness.cluster.evidence.certainty import KNOWN_BUGS
from kingslayer.harness.cluster.own_faults import fault_files
from kingslayer.harness.cluster.planning.draft import Draft
from kingslayer.harness.sandboxes.files import files_for
from kingslayer.harness.sandboxes.sandbox import SandboxJob
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.schedule.run_plan import families_of


def job_of(
    draft: Draft, system: System, paths: Sequence[Path], parts: Collection[str], store: Path, answered: answers.Answers
) -> SandboxJob:
    """Return the job of a run, with the files that it needs. `paths` and `parts` are those of its nodes."""
    config = draft.config
    description = Path(draft.config.system)
    # A path through a symbolic link or ".." may not exist in the sandbox, so give the description's real folder.
    if description.suffix == ".toml" and description.parent.resolve() != description.absolute().parent:
        config = msgspec.structs.replace(config, system=str(description.parent.resolve() / description.name))
    files = files_for(config, system, paths, store)
    names_own_fault = any(FAMILIES[name].is_own for name in families_of(draft.schedule))
    of_faults = fault_files() if names_own_fault else []
    return SandboxJob(
        config=config,
        known=msgspec.UNSET if config.exact else os.environ.get(KNOWN_BUGS, msgspec.UNSET),
        folder=str(Path.cwd()),
        cache=str(cache_folder().parent),
        server_files=tuple(map(str, files.of_servers)),
        user_files=tuple(map(str, dict.fromkeys([*files.of_user, *of_faults]))),
        fault_files=tuple(map(str, of_faults)) or msgspec.UNSET,
        parts=tuple(sorted(parts)),
        answers=answers.encode(answered),
        services=tuple(services_of(system)),
    )
