"""Enters a new network namespace, with or without root. As a script, it tries every step that netns nodes need.

The harness runs the script in a process of its own, so that the trial does not change the harness. So this file imports
only the standard library.
"""

from __future__ import annotations

import ctypes
import errno
import os
import subprocess
import sys
from pathlib import Path

CLONE_NEWUSER = 0x10000000
CLONE_NEWNET = 0x40000000
CAP_SYS_PTRACE = 19
CAP_SYS_ADMIN = 21
CAPABILITY_VERSION_3 = 0x20080522
PR_CAP_AMBIENT = 47
PR_CAP_AMBIENT_RAISE = 2
PR_CAP_AMBIENT_CLEAR_ALL = 4
PATH = "/usr/local/sbin:/usr/sbin:/sbin:/usr/local/bin:/usr/bin:/bin"
INSTALL = "install the package "
UNSHARE = ("unshare", "--net", "--ipc", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
"""Creates a node: its own network and mounts, and processes that end with the first one."""

LIBC = ctypes.CDLL(None, use_errno=True)


class StepFailed(Exception):
    """A step failed: `reason` says which one and why, `remedy` what would change that."""

    def __init__(self, reason: str, remedy: str) -> None:
        super().__init__(reason)
        self.reason = reason
        self.remedy = remedy


def enter() -> None:
    """Move this process, and the processes that it will start, into a new network namespace.

    Raises:
        StepFailed: a step is not allowed here.
    """
    gain_capabilities()
    unshare(CLONE_NEWNET, "a network namespace")
    tool(["ip", "link", "set", "lo", "up"])


def gain_capabilities() -> None:
    """Enter a new user namespace, unless this process has CAP_SYS_ADMIN. The process keeps its network.

    There this user keeps its uid and its files, and has every capability. The kernel allows that only while the process
    has one thread.

    Raises:
        StepFailed: a step is not allowed here.
    """
    if effective_capabilities() >> CAP_SYS_ADMIN & 1:
        return

    # After `suspend_capabilities`, they are still permitted, and need no new namespace.
    are_suspended = _capabilities("CapPrm") >> CAP_SYS_ADMIN & 1
    if not are_suspended:
        end_idle_threads()
        uid = os.getuid()
        gid = os.getgid()
        unshare(CLONE_NEWUSER, "a user namespace")
        write_maps(uid, gid)
    keep_capabilities()


def suspend_capabilities() -> None:
    """Let this thread and its children act without capabilities, until `gain_capabilities` is called again."""
    if os.getuid() == 0:  # root's capabilities do not come from `gain_capabilities`
        return
    header = (ctypes.c_uint32 * 2)(CAPABILITY_VERSION_3, 0)
    data = (ctypes.c_uint32 * 6)()
    if LIBC.capget(header, data) == 0:
        # Both halves of the effective set.
        data[0] = 0
        data[3] = 0
        LIBC.capset(header, data)
        LIBC.prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0)


def end_idle_threads() -> None:
    """Make numpy's BLAS library end its idle threads.

    The library does so before each fork, so a fork that does nothing is enough. It starts new ones when it needs them.
    """
    if len(os.listdir("/proc/self/task")) > 1:
        child = os.fork()
        if child == 0:
            os._exit(0)
        os.waitpid(child, 0)


def effective_capabilities() -> int:
    """Return the capability set of this process as a bit mask."""
    return _capabilities("CapEff")


def _capabilities(name: str) -> int:
    for line in Path("/proc/self/status").read_text().splitlines():
        if line.startswith(f"{name}:"):
            return int(line.split()[1], 16)
    return 0


def may_trace() -> bool:
    """Return whether nodes get CAP_SYS_PTRACE. Without CAP_SYS_ADMIN, a new user namespace gives it to them."""
    capabilities = effective_capabilities()
    return bool(capabilities >> CAP_SYS_PTRACE & 1) or not capabilities >> CAP_SYS_ADMIN & 1


def has_loop_devices() -> bool:
    """Return whether this process may create and mount loop devices, also in its namespaces."""
    is_in_user_namespace = Path("/proc/self/uid_map").read_text().split() != ["0", "0", str(2**32 - 1)]
    if is_in_user_namespace:
        return False  # a user namespace of its own has no access to the host's devices
    return bool(effective_capabilities() >> CAP_SYS_ADMIN & 1) and os.access("/dev/loop-control", os.W_OK)


def unshare(flags: int, what: str) -> None:
    """Call unshare(2)."""
    if LIBC.unshare(flags) == 0:
        return
    error_code = ctypes.get_errno()
    remedy = {
        errno.ENOSPC: "sudo sysctl user.max_user_namespaces=10000 user.max_net_namespaces=10000, or use Docker",
        errno.EPERM: "sudo sysctl kernel.unprivileged_userns_clone=1, or run as root; in a container, give it "
        "--cap-add SYS_ADMIN --cap-add NET_ADMIN --cap-add SYS_PTRACE and an unconfined seccomp and apparmor profile",
        errno.EINVAL: "without root, netns needs a process that has no threads yet: start yours later, or use Docker",
    }.get(error_code, "run as root, or use Docker")
    raise StepFailed(f"the kernel refuses to create {what}: {os.strerror(error_code)}", remedy)


def write_maps(uid: int, gid: int) -> None:
    """Map this user to itself in the new user namespace."""
    try:
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"{uid} {uid} 1")
        Path("/proc/self/gid_map").write_text(f"{gid} {gid} 1")
    except OSError as error:
        raise StepFailed(
            f"the user namespace cannot be used: writing {error.filename} failed: {error.strerror}",
            "sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0 (Ubuntu 24.04 and later), or run as root",
        ) from None


def keep_capabilities() -> None:
    """Keep the new namespace's capabilities after exec. Otherwise `ip` and `unshare` would not have them."""
    header = (ctypes.c_uint32 * 2)(CAPABILITY_VERSION_3, 0)
    data = (ctypes.c_uint32 * 6)()
    if LIBC.capget(header, data) == 0:
        for effective, permitted, inheritable in ((0, 1, 2), (3, 4, 5)):  # each set has two halves
            data[inheritable] = data[permitted]
            data[effective] = data[permitted]
        if LIBC.capset(header, data) == 0:
            for capability in range(64):
                permitted_mask = data[4] << 32 | data[1]
                if permitted_mask >> capability & 1:
                    LIBC.prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE, capability, 0, 0)
            return
    raise StepFailed(
        "the Linux capabilities of the user namespace cannot be passed on to child processes: "
        f"{os.strerror(ctypes.get_errno())}",
        "run as root, or use Docker",
    )


def search_path() -> str:
    """Return PATH with the folders of administration tools, which ordinary users often lack."""
    return f"{os.environ.get('PATH', '')}:{PATH}"


def tool(argv: list[str], text: str = "") -> str:
    """Run a tool of the operating system and return its output.

    Raises:
        StepFailed: it is missing, or it failed.
    """
    package = {"ip": "iproute2", "unshare": "util-linux", "nsenter": "util-linux"}.get(argv[0], argv[0])
    environment = {**os.environ, "PATH": search_path()}
    try:
        done = subprocess.run(argv, input=text, capture_output=True, text=True, timeout=10, env=environment)  # noqa: S603
    except FileNotFoundError:
        raise StepFailed(f"{argv[0]} is not installed", f"{INSTALL}{package}") from None
    except subprocess.TimeoutExpired:
        raise StepFailed(f"{argv[0]} did not finish within 10 s", "the machine may be overloaded") from None
    if done.returncode:
        reason = f"`{' '.join(argv)}` failed: {done.stderr.strip()}"
        raise StepFailed(reason, f"the kernel may lack what {argv[0]} needs; run as root, or use Docker")
    return done.stdout


def attempt() -> None:
    """Try everything that a cluster of netns nodes needs. All of it disappears with this process.

    Raises:
        StepFailed: a step is not possible here.
    """
    enter()
    tool(
        ["ip", "-batch", "-"],
        "link add kl0 type bridge\nlink add kl1 type veth peer name kl2\nlink set kl1 master kl0\n",
    )
    tool(["iptables", "--version"])  # below `unshare`, its absence would look like a refusal of the kernel
    tool([*UNSHARE, "--uts", "iptables", "-S"])  # the agent gives its node a host name


if __name__ == "__main__":
    try:
        attempt()
    except StepFailed as failed:
        sys.stdout.write(f"{failed.reason}\n{failed.remedy}\n")
        sys.exit(1)
