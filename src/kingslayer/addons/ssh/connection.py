"""An SSH connection to a host, and the programs that run over it.

The command `ssh` makes the connection, so every setting means what it means to `ssh`. All programs share this one
connection (ControlMaster): the user logs in once, and faults can spare it. It ends when its input closes, so also when
the harness is killed. No password is asked for.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import pwd
import secrets
import shlex
import signal
import subprocess
import tarfile
import tempfile
import time
import weakref
from collections.abc import Sequence
from pathlib import Path
from typing import IO, Final

from kingslayer.addons.ssh.hosts import Host
from kingslayer.api.errors import ClusterError
from kingslayer.clusters.backends.programs import LocalProgram
from kingslayer.clusters.distributions import install_command

LOGIN_LIMIT_S: Final = 30.0
POLL_S: Final = 0.01
PIECE_BYTES: Final = 1 << 16
SSH_FAILED: Final = 255
OPTIONS: Final = (
    "BatchMode=yes", "ControlMaster=yes", "ControlPersist=no", "ConnectTimeout=10", "ServerAliveInterval=5",
    "ServerAliveCountMax=4", "RequestTTY=no", "RemoteCommand=none", "ClearAllForwardings=yes", "LogLevel=INFO",
)  # fmt: skip
"""The settings that kingslayer overrides."""
LATER_OPTIONS: Final = ("ForkAfterAuthentication=no", "StdinNull=no", "SessionType=default")
"""Those that OpenSSH knows since 8.7. The connection lives as long as its `cat` has an input."""


class SshConnection:
    """A connection to one host."""

    def __init__(self, host: Host) -> None:
        """Connect. This blocks.

        Raises:
            ClusterError: that is not possible. The message names the host.
        """
        self._host = host
        if host.key and not Path(host.key).expanduser().is_file():
            missing = f"{host.name}: there is no key file for SSH at {Path(host.key).expanduser()}"
            raise ClusterError(missing, "correct `key` in the hosts file")

        socket = Path(f"/tmp/kingslayer-ssh-{secrets.token_hex(8)}")  # noqa: S108 (its path must be short)
        # This `ssh` only uses the socket: "host" is a dummy, and ProxyCommand=false forbids a new connection.
        self._shared = ["ssh", "-F", os.devnull, "-S", str(socket), "-o", "ProxyCommand=false", "-T", "host"]
        with tempfile.TemporaryFile() as errors, tempfile.NamedTemporaryFile("w") as config:
            argv = ["ssh", *_home_settings(config), "-S", str(socket), *overrides()]
            try:
                master = subprocess.Popen(  # noqa: S603
                    [*argv, *host.arguments(), "cat"], start_new_session=True,
                    stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=errors,
                    env=os.environ | {"SSH_ASKPASS_REQUIRE": "never"},  # BatchMode does not reach jump hosts
                )  # fmt: skip
            except FileNotFoundError:
                raise ClusterError("the command ssh is not installed", install_command("openssh-client")) from None
            self.close = weakref.finalize(self, _end, master, socket, os.getpid())

            deadline = time.monotonic() + LOGIN_LIMIT_S
            while not socket.exists():  # ssh creates it after the login
                if master.poll() is not None or time.monotonic() > deadline:
                    ssh_errors = _text(errors) if master.returncode is not None else "timed out"
                    self.close()
                    raise explained(host, ssh_errors)
                time.sleep(POLL_S)

    def run(self, command: str, files: Sequence[Path] = ()) -> tuple[int, str]:
        """Run a shell command; return its exit code and its output. This blocks.

        Args:
            command: its input is the archive of the files, whose format is that of tar.
            files: files and folders of this machine. In the archive they are called 0, 1, 2 and so on.

        Raises:
            ClusterError: the connection broke.
        """
        with tempfile.TemporaryFile() as output:
            with subprocess.Popen(  # noqa: S603
                [*self._shared, command],
                bufsize=0, stdin=subprocess.PIPE, stdout=output, stderr=output, start_new_session=True,
            ) as process, contextlib.suppress(BrokenPipeError):  # fmt: skip
                if files:  # if the command ends early, its output says why
                    with tarfile.open(fileobj=process.stdin, mode="w|", bufsize=PIECE_BYTES) as archive:
                        for number, path in enumerate(files):
                            archive.add(path.resolve(), str(number))
            if process.returncode == SSH_FAILED:
                raise explained(self._host, "the connection broke")
            return process.returncode, _text(output)

    async def start(self, argv: Sequence[str]) -> RemoteProgram:
        """Start a program on the host."""
        program = await RemoteProgram.start([*self._shared, shlex.join(argv)])
        program.connection = self
        return program


class RemoteProgram(LocalProgram):
    """Implements Program with an `ssh` that uses a shared connection."""

    connection: SshConnection
    _is_cut = False

    async def close(self, timeout_s: float) -> None:
        """See Program. If the program does not end, close the whole connection, which keeps its output open."""
        assert self._process.stdin is not None
        self._process.stdin.close()
        try:
            async with asyncio.timeout(timeout_s):
                await self._process.wait()
        except TimeoutError:
            self._is_cut = True
            self.connection.close()
        await super().close(timeout_s)

    def last_words(self) -> str:
        return "the host does not answer, so the connection may be cut" if self._is_cut else super().last_words()


def _end(master: subprocess.Popen[bytes], socket: Path, owner_pid: int) -> None:
    """Kill the master `ssh` and its connections to jump hosts. A fork of the owner leaves them running."""
    if os.getpid() != owner_pid:
        return
    with master:
        if master.poll() is None:
            os.killpg(master.pid, signal.SIGKILL)
    socket.unlink(missing_ok=True)


@functools.cache
def overrides() -> list[str]:
    """Return the arguments of `ssh` for the settings that kingslayer overrides. An older `ssh` refuses some."""
    newer_options = [f"-o{option}" for option in LATER_OPTIONS]
    with contextlib.suppress(FileNotFoundError):
        # With -G, `ssh` only evaluates its settings, and fails if it does not know one.
        if subprocess.run(["ssh", "-G", "-F", os.devnull, *newer_options, "host"], capture_output=True).returncode:  # noqa: S603, S607
            newer_options = []
    return [*(f"-o{option}" for option in OPTIONS), *newer_options]


def _home_settings(config: IO[str]) -> list[str]:
    """Return the arguments that make `ssh` read $HOME/.ssh. It ignores $HOME, which CI and sudo often change.

    Args:
        config: an empty file for the settings.
    """
    folder = Path.home() / ".ssh"
    with contextlib.suppress(KeyError):  # the user has no passwd entry
        if not folder.is_dir() or Path.home() == Path(pwd.getpwuid(os.getuid()).pw_dir):
            return []
    lines = [f'Include "{folder}/config" /etc/ssh/ssh_config', f'UserKnownHostsFile "{folder}/known_hosts"']
    lines += [f'IdentityFile "{key}"' for key in sorted(folder.glob("id_*")) if key.suffix != ".pub"]
    config.write("\n".join([*lines, ""]))
    config.flush()
    return ["-F", config.name]


def _text(file: IO[bytes]) -> str:
    file.seek(0)
    return file.read().decode(errors="replace")


def explained(host: Host, said: str) -> ClusterError:
    """Return an error that names the host and says what to do, for what `ssh` has said."""
    name = host.name
    ssh = host.command()
    if "IDENTIFICATION HAS CHANGED" in said or "REVOKED HOST KEY" in said:
        hint = (
            "this may be a man-in-the-middle attack. "
            f"If the host was reinstalled, run `{ssh}` and follow its instructions"
        )
        return ClusterError(f"{name}: its host key has changed, or is revoked", hint)
    if "Host key verification failed" in said:
        return ClusterError(f"{name}: its host key is unknown", f"check and accept it once with `{ssh}`")
    if "Permission denied (" in said:
        hint = f"`{ssh}` must work without a password: install your key with ssh-copy-id, or load it with ssh-add"
        return ClusterError(f"{name}: the SSH login was refused", hint)
    if "timed out" in said:
        return ClusterError(f"{name} does not answer over SSH", "check the host's address, port and firewall")
    reason = "; ".join(said.strip().splitlines()[-2:]).removeprefix("ssh: ")
    return ClusterError(f"{name}: no SSH connection: {reason}", f"check that `{ssh}` works")
