"""`kingslayer doctor`, and completion in the shell."""

from __future__ import annotations

import os
import platform
import subprocess
import sys
from pathlib import Path

import pytest
from click.shell_completion import BashComplete
from click.testing import CliRunner

from kingslayer.clusters.backends import namespaces
from kingslayer.clusters.backends.netns import NetnsBackend
from kingslayer.clusters.distributions import install_command
from kingslayer.harness import doctor
from kingslayer.harness.cli.completion import VARIABLE
from kingslayer.harness.cli.main import cli
from tests.wording import gives


def test_each_missing_thing_has_its_command(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """On a Fedora without Docker, ssh, ip and extras, the commands are those of Fedora."""
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(platform, "freedesktop_os_release", lambda: {"ID": "fedora"})
    monkeypatch.setattr(doctor, "find_spec", lambda name: None)
    (tmp_path / "probe.py").write_text("print('ip is not installed\\ninstall the package iproute2'); exit(1)")
    monkeypatch.setattr(namespaces, "__file__", str(tmp_path / "probe.py"))
    assert NetnsBackend("0").probe() == ("ip is not installed", "sudo dnf install iproute")
    result = CliRunner().invoke(cli, ["doctor"])
    lines = [" ".join(line.split()) for line in result.output.splitlines()]
    assert result.exit_code == 0
    assert lines[0].startswith("yes simulated runs")
    for missing, command in {
        ("no backend docker", "docker command"): "sudo dnf install moby-engine",
        ("no backend ssh", "installed"): "sudo dnf install openssh-clients",
        ("no client", "etcd", "grpc"): "pip install 'grpcio>=1.60'",
    }.items():
        (at,) = [at for at, line in enumerate(lines) if gives(line, *missing)]
        assert lines[at + 1].endswith(command)


@pytest.mark.parametrize(
    ("capabilities", "is_missing"), [(1 << 21, True), (1 << 21 | 1 << 19, False), (0, False)], ids=str
)
def test_the_fault_clock_needs_ptrace(
    capabilities: int, is_missing: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A process with SYS_ADMIN alone enters no user namespace, which would give it SYS_PTRACE."""
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(namespaces, "effective_capabilities", lambda: capabilities)
    clock = next(ability for ability in doctor.examine() if ability.name == "fault clock")
    assert ("SYS_PTRACE" in clock.remedy) == is_missing


@pytest.mark.parametrize(
    ("release", "command"),
    [
        ({"ID": "ubuntu", "ID_LIKE": "debian"}, "sudo apt-get install docker.io"),
        ({"ID": "manjaro", "ID_LIKE": "arch"}, "sudo pacman -S docker"),
        ({"ID": "nixos"}, "install the package docker"),
    ],
)
def test_a_distribution_is_known_by_its_family(
    release: dict[str, str], command: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An unknown one gets no command that might be wrong."""
    monkeypatch.setattr(platform, "freedesktop_os_release", lambda: release)
    assert install_command("docker") == command


def test_completion_ends_without_an_error() -> None:
    """The shell shows whatever the command prints."""
    asked = {VARIABLE: "bash_complete", "COMP_WORDS": "kingslayer run --wo", "COMP_CWORD": "2"}
    command = Path(sys.executable).with_name("kingslayer")
    done = subprocess.run([command], env=os.environ | asked, capture_output=True, text=True)
    assert (done.returncode, done.stdout, done.stderr) == (0, "plain,--workload\n", "")


@pytest.mark.parametrize(
    ("words", "typed", "expected"),
    [
        ("run", "et", "plain,etcd"),
        ("run etcd --workload", "regi", "plain,register"),
        ("run etcd --nemesis", "kill,parti", "plain,kill,partition"),
        ("run etcd --backend", "n", "plain,netns"),
        ("run etcd --binary", "./b", "file,./b"),
    ],
)
def test_names_are_completed(words: str, typed: str, expected: str) -> None:
    shell = BashComplete(cli, {}, "kingslayer", VARIABLE)
    assert [shell.format_completion(item) for item in shell.get_completions(words.split(), typed)] == [expected]
