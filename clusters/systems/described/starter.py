"""Starts the servers and services of a description. Those in images start as under Docker, where that is possible."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final, cast

from kingslayer.api.nodes import Node
from kingslayer.clusters.systems.described.accounts import account_in
from kingslayer.clusters.systems.described.description import Description
from kingslayer.clusters.systems.described.servers import Launch
from kingslayer.clusters.systems.shared.server import LOG

if TYPE_CHECKING:
    from kingslayer.clusters.backends.remote_node import RemoteNode

ONE_USER: Final = (
    "an image starts as root, but the nodes have only one user here, because kingslayer or its SSH user is not root. "
    "Such an image runs as an unprivileged user who owns all its files. For root, use --backend docker"
)

_log = logging.getLogger(__name__)


class Starter:
    """Starts processes on nodes, in one of two ways.

    As under Docker, a server has its image's user and home folder, and files have their owners. Unprivileged, it has
    the node's user, who owns all files, and folders that are mounted for writing start empty.

    Attributes:
        is_unprivileged: whether the second way is used.
        has_tried_docker: whether an image was started in the first way.
    """

    def __init__(self, description: Description) -> None:
        self._file = description.file
        # Root in an image has no capabilities on the node's network, so raw sockets need the second way.
        self.is_unprivileged = description.server.unprivileged or description.server.raw_sockets
        self.has_tried_docker = False
        self._has_warned = False

    async def start(self, node: Node, launch: Launch) -> None:
        """Start a process.

        Raises:
            ClusterError: it cannot be started.
        """
        argv = launch.argv
        env = launch.env
        root = launch.root
        container = launch.container
        # Only an image has a root and container settings. A program of this host starts as it is.
        if root is not None and container is not None and self.is_unprivileged:
            # Unprivileged: each writable mount becomes an empty volume.
            mounts = {place: source for place, source in root.mounts.items() if place not in container.data_folders}
            root = root._replace(mounts=mounts, volumes=[*root.volumes, *container.data_folders])
        elif root is not None and container is not None:
            # As under Docker: the process gets the image's user and home folder.
            self.has_tried_docker = True
            account, home = account_in(container.image, container.user, container.groups, root.mounts)
            env = {"HOME": home} | {name: text for name, text in env.items() if name not in container.unset}
            # Root (uid 0) is possible only on a node that has more than one user.
            if account.uid or await cast("RemoteNode", node).has_users():
                root = root._replace(user=account)
            elif not self._has_warned:
                self._has_warned = True
                _log.warning("warning: %s: %s", self._file, ONE_USER)
        await node.start(argv, env=env, log=LOG, root=root)
