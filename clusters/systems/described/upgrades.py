"""The table [upgrade]: the target version, and how to query a server's version; see HasUpgrades."""

from __future__ import annotations

import re
from typing import Annotated, Any

import msgspec

from kingslayer.api.errors import OpError, UsageError
from kingslayer.clusters.systems.described import templates
from kingslayer.clusters.systems.described.description import Description
from kingslayer.clusters.systems.described.steps import Question
from kingslayer.clusters.systems.described.tables import VERSION, shape, table
from kingslayer.clusters.systems.described.templates import Values


class UpgradeTable(msgspec.Struct, kw_only=True):
    """With this table, `--nemesis upgrade` restarts one node after the other with the next version as `{version}`.

    An upgrade does not rewrite the files of `config`, and does not work with a compose file.
    """

    version: Annotated[Any, shape("version-question")]
    """The [step](#steps) that tells which version a node runs: `{ request = "GET /status", result = "/version" }`."""
    to: str = ""
    """The next version. `--upgrade-to` overrides it."""
    may_go_back: bool = False
    """Whether nodes are also downgraded."""


class VersionLocation(msgspec.Struct, kw_only=True):
    """Where the response to `version` has the version."""

    result: str = ":text"
    """The location of the version; by default the whole response, as text."""


class Upgrades:
    """The upgrade settings of a run. An upgraded node restarts with the next version as {version}.

    Args:
        version: the version that the run starts with.
        wanted: the value of `--upgrade-to`; "" if it was not given.

    Attributes:
        next_version, may_go_back: see HasUpgrades.

    Raises:
        UsageError: the table or the target version is not valid.
    """

    def __init__(self, description: Description, version: str, wanted: str) -> None:
        where = description.where("upgrade")
        self.where = where
        settings = table(description.upgrade, UpgradeTable, where)
        server = description.server
        self._question = Question(settings.version, description, f"{where} version", VersionLocation)
        used_placeholders = templates.names_in([server.start, server.image, server.env])
        if server.compose is not None or "version" not in used_placeholders:
            hint = 'put {version} into start, image or env of [server], as in start = "./server-{version}"'
            raise UsageError(
                f"{where} would restart the same version: the way the server starts does not depend on the version",
                hint,
            )

        target_version = wanted or settings.to
        if target_version and not re.fullmatch(VERSION, target_version):
            raise UsageError(
                f"{where}: {target_version!r} is not a valid version",
                "give the version to upgrade to, as it should replace {version} in [server]",
            )

        # With "", the run has no version to upgrade to.
        self.next_version = "" if target_version == version else target_version
        self.may_go_back = settings.may_go_back
        # The longer version comes first, because "1.2" also matches a response that says "1.2.1".
        self._versions = sorted(filter(None, (version, self.next_version)), key=len, reverse=True)

    async def running_version(self, values: Values) -> str:
        """Query a server's version. Return the old or new version if the response contains it, or else the response.

        Raises:
            OSError: the query failed.
        """
        try:
            response = str(self._question.paths["result"].read(await self._question.step(values), values))
        except OpError as error:
            raise OSError(error.error) from None
        mentioned = (
            version for version in self._versions if re.search(rf"(?<![\d.]){re.escape(version)}(?!\d)", response)
        )
        return next(mentioned, response)
