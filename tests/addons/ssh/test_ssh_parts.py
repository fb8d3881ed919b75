"""The parts of the backend ssh that need no host: the user's list of machines, and what each machine can do."""

from __future__ import annotations

import socket
from pathlib import Path
from threading import Thread

import pytest

from kingslayer.addons.ssh.backend import SshBackend
from kingslayer.addons.ssh.hosts import Host, read_hosts
from kingslayer.addons.ssh.look import abilities
from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.harness.cluster.reach import ports

LOOK = """connection 10.0.0.9 50001 10.0.0.1 22
machine x86_64
home /users/alice
python 3 11
root yes
unshare yes
tar yes
flock yes
iptables yes
mkfs.ext4 yes
loop yes
namespaces yes
disk /dev/vda 100000000 1 90000000 1% /
"""


def test_hosts_in_a_list() -> None:
    """Users and ports may be named."""
    assert read_hosts("a,bob@b:23") == [Host(name="a"), Host(name="b", user="bob", port=23)]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("HOSTS.TOML", '[[host]]\nname = "a "\n[[host]]\nname = "b"\nport = 23\n'),
        ("hosts.toml.txt", '[[host]]\nname = "a"\n[[host]]\nname = "b"\nport = 23\n'),
        ("hosts.txt", "# the lab [2 machines]\na\N{NO-BREAK SPACE}\n\n b:23  # port=23\n"),
        ("nodes", "a, b:23"),
    ],
)
def test_hosts_as_people_save_them(tmp_path, monkeypatch, name, text, encoding):
    """The name of a file is never taken for that of a host."""
    monkeypatch.chdir(tmp_path)
    Path(name).write_text(text, encoding=encoding, newline="\r\n")
    assert read_hosts(name) == [Host(name="a"), Host(name="b", port=23)]


def test_hosts_in_a_file(tmp_path: Path) -> None:
    """What stands above the hosts holds for all that do not say it themselves."""
    path = tmp_path / "hosts.toml"
    path.write_text('user = "u"\nport = 23\n[[host]]\nname = "a"\n[[host]]\nname = "b"\nport = 24\nip = "10.0.0.2"\n')
    assert read_hosts(str(path)) == [
        Host(name="a", user="u", port=23),
        Host(name="b", user="u", port=24, ip="10.0.0.2"),
    ]


@pytest.mark.parametrize(
    ("text", "facts"),
    [
        ("a,a", ["a"]),
        (",", ["--hosts"]),
        ("a:b", ["a:b"]),
        ("missing.toml", ["missing.toml", "No such file"]),
        ("[[host]]\nnane = 'a'", ["nane"]),
        ("[[host]]\nname = 'a'\nport = 'b'", ["int"]),
        ("[[host]", ["]]"]),
        ("user = 'a'", ["hosts.toml"]),
        ("a b", ["a b"]),
        ("a\nb", ["a\\nb"]),
        ("missing.TXT", ["missing.TXT", "No such file"]),
        ("[[host]]\nname = ' '", ["hosts.toml", 1]),
    ],
)
def test_hosts_that_cannot_be_read(tmp_path: Path, text: str, facts, wording) -> None:
    """The error says what is wrong, and where."""
    if "=" in text or "[" in text:
        (tmp_path / "hosts.toml").write_text(text)
        text = str(tmp_path / "hosts.toml")
    with pytest.raises(UsageError) as caught:
        read_hosts(text)
    wording(caught.value.message, *facts)
    assert caught.value.hint


def test_a_host_that_can_do_everything() -> None:
    """The agent runs as root."""
    can = abilities("a", LOOK)
    assert (can.ip, can.spared, can.rights, can.lacks) == ("10.0.0.1", ("10.0.0.9", 50001, 22), "root", {})


def test_what_a_host_lacks_leaves_out_faults(wording) -> None:
    """Each reason is given by the part of the node that is not possible."""
    lacks = abilities("a", LOOK.replace("iptables yes\n", "")).lacks
    assert lacks == dict.fromkeys(("links", "queries", "packets"), lacks["links"])
    wording(lacks["links"], "iptables")
    assert abilities("a", LOOK.replace("root yes", "root sudo")).rights == "sudo"
    user = abilities("a", LOOK.replace("root yes", "root no"))
    assert user.rights == "user"
    assert user.lacks == dict.fromkeys(("links", "queries", "packets", "disk"), user.lacks["disk"])
    wording(user.lacks["disk"], "root", "sudo")


@pytest.mark.parametrize(
    ("has", "facts"),
    [
        ("python 3 8", ["a", "3.8"]),
        ("python ", ["a", "Python"]),
        ("disk /dev/vda 100000000 1 9000 99% /", ["a", "/var/lib"]),
        ("unshare", ["a", "unshare"]),
    ],
)
def test_a_host_on_which_no_node_can_run(has: str, facts, wording) -> None:
    """The message names the host and what it lacks."""
    name = has.split()[0]
    lines = [line for line in LOOK.splitlines() if not line.startswith(name)]
    with pytest.raises(ClusterError) as caught:
        abilities("a", "\n".join(lines if has == name else [*lines, has]))
    wording(caught.value.message, *facts)
    assert caught.value.hint


def test_the_ports_of_a_server() -> None:
    listing = """LISTEN 0 4096 10.0.0.1:2379 0.0.0.0:*
LISTEN 0 128 127.0.0.1:6010 0.0.0.0:*
LISTEN 0 4096 *:8500 *:*
LISTEN 0 128 [::]:22 [::]:*
"""
    assert ports(listing, "10.0.0.1") == [22, 2379, 8500]


def test_a_port_without_ssh(caplog: pytest.LogCaptureFixture) -> None:
    """The reason is one line. The traceback of the SSH library is not shown."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        closing = Thread(target=lambda: server.accept()[0].close())
        closing.start()
        found = SshBackend("0", f"127.0.0.1:{server.getsockname()[1]}").probe()
        closing.join()
    assert found is not None
    assert found.reason.startswith("127.0.0.1: no SSH connection: ")
    assert caplog.text == ""
