"""Hosts with a real SSH server, each in a container."""

from __future__ import annotations

import os
import shlex
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from kingslayer.clusters.cache import cache_folder, locked
from kingslayer.clusters.packages import images

IMAGE: Final = "kingslayer-test-sshd"
PACKAGES: Final = images.PACKAGES._replace(names=(*images.PACKAGES.names, "openssh-server", "sudo", "passwd"))
RIGHTS: Final = (
    "--cap-add=SYS_ADMIN --cap-add=NET_ADMIN --cap-add=SYS_PTRACE "
    "--security-opt=apparmor=unconfined --security-opt=systempaths=unconfined "
    "--device-cgroup-rule='c 10:237 rw' --device-cgroup-rule='b 7:* rw'"
)
"""What root may do on a machine of its own, as far as nodes need it."""
START: Final = """
echo 'sshd:x:101:65534::/run/sshd:/usr/sbin/nologin' >> /etc/passwd
useradd --create-home --password x admin && useradd --create-home --password x guest
echo 'admin ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/admin
printf '%s required pam_permit.so\n' auth account session | tee /etc/pam.d/sudo > /etc/pam.d/other
chmod u+s /usr/bin/sudo
for home in ~ ~admin ~guest; do mkdir -p $home/.ssh && echo "$KEY" > $home/.ssh/authorized_keys; done
mkdir -p /run/sshd
ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/host_key
exec /usr/sbin/sshd -D -e -f /dev/null -h /etc/ssh/host_key -o UsePAM=no -o StrictModes=no
"""


def docker(*words: str) -> str:
    """Run a command of Docker and return its output."""
    return subprocess.run(["docker", *words], check=True, capture_output=True, text=True).stdout.strip()


def ensure_image() -> None:
    """Build the image of the hosts if it is missing."""
    with locked(cache_folder() / "sshd-image.lock"):  # several processes may run tests
        if not docker("images", "--quiet", IMAGE):
            with tempfile.TemporaryDirectory() as context:
                images.build_unpacked(IMAGE, PACKAGES, Path(context))


@contextmanager
def ssh_hosts(names: Sequence[str], home: Path) -> Iterator[Mapping[str, str]]:
    """Start hosts, and remove them at the end, also if this process is killed.

    Args:
        names: the names by which ~/.ssh/config knows them.
        home: an empty folder for the user who connects. It gets a key, ~/.ssh/config and ~/.ssh/known_hosts.

    Yields:
        The container of each host, by its name.
    """
    ensure_image()
    ssh = home / ".ssh"
    ssh.mkdir(mode=0o700)
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", ssh / "id_ed25519"], check=True)
    key = (ssh / "id_ed25519.pub").read_text().strip()
    machines = {name: f"sshd-{os.getpid()}-{name}" for name in names}
    remove = ["sh", "-c", 'cat; exec docker rm --force --volumes "$@"', "remove", *machines.values()]
    # It waits for the end of its input, which also comes if this process is killed.
    remover = subprocess.Popen(remove, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, start_new_session=True)
    try:
        with ThreadPoolExecutor() as pool:
            started = list(pool.map(partial(start, key), names, machines.values()))
        with (ssh / "config").open("w") as config, (ssh / "known_hosts").open("w") as known:
            for name, (ip, line) in zip(names, started, strict=True):
                config.write(f"Host {name}\n  HostName {ip}\n  User root\n  IdentityFile {ssh}/id_ed25519\n")
                known.write(line)
        yield machines
    finally:
        remover.communicate()


def start(key: str, name: str, machine: str) -> tuple[str, str]:
    """Start a host; return its address and its line for known_hosts, as soon as its SSH server answers.

    Args:
        key: the public key of who may log in.
        machine: the name of its container.
    """
    options = ["--detach", "--env", f"KEY={key}", "--volume", "/var/lib", "--name", machine]
    docker("run", *options, *shlex.split(RIGHTS), "--hostname", name, IMAGE, "sh", "-c", START)
    ip = docker("inspect", "--format", "{{.NetworkSettings.IPAddress}}", machine)
    scan = ["ssh-keyscan", "-t", "ed25519", "-T", "1", ip]
    while not (known := subprocess.run(scan, capture_output=True, text=True, check=False).stdout):
        assert docker("inspect", "--format", "{{.State.Running}}", machine) == "true", docker("logs", machine)
    return ip, known
