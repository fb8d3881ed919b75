"""The address of a team's service, as people write it."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote, unquote

from kingslayer.api.errors import UsageError

FORMS: Final = (
    "coordinator://SECRET@HOST:PORT, as `kingslayer team serve` prints it, or the path of the service's data folder; "
    "etcd://[USER:PASSWORD@]HOST:PORT, or with TLS etcds://…?ca=FILE&cert=FILE&key=FILE. "
    "Separate several nodes with commas"
)
_NODE: Final = r"[^:\s/@,?]+:\d{1,5}"
_ADDRESS: Final = re.compile(rf"(coordinator|etcds?)://(?:(.+?)@)?({_NODE}(?:,{_NODE})*)/?(?:\?(.*))?")
_FILES: Final = ("ca", "cert", "key")


class ServiceAddress(NamedTuple):
    """The parts of an address.

    Attributes:
        scheme: "coordinator", "etcd", or "etcds" for TLS.
        secret: a coordinator's secret, or USER:PASSWORD for etcd.
        nodes: each "host:port".
        files: by "ca", "cert" and "key", absolute paths of PEM files.
    """

    scheme: str
    secret: str
    nodes: tuple[str, ...]
    files: Mapping[str, Path] = {}

    @property
    def text(self) -> str:
        """The whole address, its secret included."""
        query = "&".join(f"{name}={quote(str(path))}" for name, path in self.files.items())
        credentials = f"{self.secret}@" if self.secret else ""
        url = f"{self.scheme}://{credentials}{','.join(self.nodes)}"
        return f"{url}?{query}" if query else url


def parse(address: str) -> ServiceAddress:
    """Return the parts of an address.

    Raises:
        UsageError: it is not valid.
    """
    found = _ADDRESS.fullmatch(address)
    if found is None:
        raise UsageError(f"{without_secret(address)!r} is not the address of a team's service", f"write {FORMS}")

    query = found[4] or ""
    options = (part.partition("=") for part in query.split("&") if part)
    files = {name: path for name, _, path in options}
    if files and (found[1] != "etcds" or files.keys() - _FILES or ("cert" in files) != ("key" in files)):
        raise UsageError(
            f"the address {without_secret(address)!r} has invalid TLS options",
            f"only etcds:// takes options (ca, cert and key), and cert and key must be given together. Write {FORMS}",
        )
    paths = {name: Path(unquote(path)).expanduser().absolute() for name, path in files.items()}

    scheme = found[1]
    secret = found[2] or ""
    nodes = tuple(found[3].split(","))
    return ServiceAddress(scheme, secret, nodes, paths)


def without_secret(address: str) -> str:
    """Return an address as it may be shown."""
    if found := _ADDRESS.fullmatch(address):
        return f"{found[1]}://{found[3]}"

    # The address is malformed. Keep only its scheme, and what follows the last @.
    scheme, slashes, secret = address.rpartition("@")[0].partition("://") if "@" in address else ("", "", "")
    return (scheme + slashes if secret else "") + address.rpartition("@")[2]
