"""Removes from this process what Python's manual says that macOS or Windows lack."""

import asyncio  # noqa: F401 (the standard library of Linux needs some of these names while it is imported)
import builtins
import ctypes
import errno
import importlib
import io
import os
import shutil  # noqa: F401
import subprocess
import sys

ONLY_LINUX = {
    "os": "O_DIRECT O_NOATIME O_PATH O_TMPFILE copy_file_range eventfd fdatasync memfd_create pidfd_open pipe2 "
    "posix_fadvise posix_fallocate sched_getaffinity sched_setaffinity splice",
    "signal": "pidfd_send_signal",
    "socket": "AF_NETLINK SO_PEERCRED TCP_CORK TCP_QUICKACK TCP_USER_TIMEOUT",
    "time": "CLOCK_BOOTTIME",
}
ONLY_POSIX = {
    "os": "O_DIRECTORY O_DSYNC O_NOFOLLOW O_NONBLOCK SEEK_DATA SEEK_HOLE fchmod fork fwalk geteuid getloadavg getsid "
    "killpg pread pwrite register_at_fork setsid sync writev",
    "signal": "SIGALRM SIGCONT SIGHUP SIGKILL SIGPIPE SIGQUIT SIGSTOP SIGUSR1 SIGVTALRM pthread_kill pthread_sigmask "
    "setitimer",
    "socket": "recv_fds send_fds",
    "time": "CLOCK_MONOTONIC CLOCK_REALTIME clock_gettime clock_gettime_ns",
}
POSIX_MODULES = ("fcntl", "grp", "pwd", "resource", "termios")


def _remove(names_by_module):
    for module, names in names_by_module.items():
        for name in names.split():
            vars(importlib.import_module(module)).pop(name, None)


def _refusing_proc(function):
    def call(*args, **options):
        if args and isinstance(args[0], str | os.PathLike) and os.fsdecode(args[0]).startswith("/proc"):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), args[0])
        return function(*args, **options)

    return call


def as_macos():
    """Remove Linux's names, /proc and prctl, also from the Pythons that this one starts in isolation."""
    _remove(ONLY_LINUX)
    builtins.open = io.open = _refusing_proc(io.open)
    for name in ("listdir", "open", "readlink", "scandir", "stat"):
        setattr(os, name, _refusing_proc(getattr(os, name)))
    ctypes.CDLL.prctl = property(lambda _: 1 / 0)
    start = subprocess.Popen.__init__

    def start_imitating(self, args, *rest, **options):
        if isinstance(args, list | tuple) and list(args[:2]) == [sys.executable, "-ISc"]:  # a supervisor
            args = [*args[:2], f"import runpy; runpy.run_path({__file__!r})['as_macos'](); {args[2]}", *args[3:]]
        start(self, args, *rest, **options)

    subprocess.Popen.__init__ = start_imitating


def as_windows():
    """Remove POSIX's names and modules, too."""
    as_macos()
    _remove(ONLY_POSIX)
    sys.modules.update(dict.fromkeys(POSIX_MODULES))
