"""The supervisor: the process between the harness and one command. supervised.py starts it.

Its arguments are the descriptor of a socket to the harness, the harness's pid, "first" or "last", a folder, a folder
with the command's own files of /etc, and the command. It passes its standard streams on to the command, and tells the
harness the command's pid, or why it did not start. It ends as the command's first or last process does, with the same
exit status.

Every process that the command starts stays below the supervisor, also a daemon; trees.py has the limits on macOS. The
supervisor kills them all before it ends. It also ends when the harness closes the socket or dies, even by `kill -9`,
and then it removes the folder.

It imports little, because a run may start many commands.
"""

from __future__ import annotations

import os
import select
import signal
import time

from kingslayer.clusters.processes.trees import below, die_with, forbid_core_dump, keep_together, signal_below

KILL_S = 10.0
"""How long killed processes may take to end. One that waits for a broken disk never does."""
LOOK_S = 0.25
"""How often it looks whether the harness lives. A fork of the harness may keep the socket open."""
_SIGNALS = (signal.SIGCHLD, signal.SIGTERM, signal.SIGHUP)


def main(control: str, harness: str, until: str, folder: str, etc: str, *argv: str) -> None:
    """Supervise the command. Without one, only look after the folder."""
    os.set_inheritable(socket := int(control), False)
    keep_together()

    # Each signal writes its number to this pipe, so that `_watch` can poll for signals and for the socket at once.
    wakeup_reader, wakeup_writer = os.pipe()
    os.set_blocking(wakeup_writer, False)
    signal.set_wakeup_fd(wakeup_writer, warn_on_full_buffer=False)
    for number in _SIGNALS:
        signal.signal(number, lambda *_: None)

    status = None
    try:
        first_pid, error = _start(argv, etc) if argv else (0, 0)
        os.write(socket, b"%d %d %d" % (os.getpid(), first_pid, error))
        # Give up stdin, stdout and stderr, so that the harness sees EOF when the command closes its copy.
        for stream in range(3):
            os.dup2(os.open(os.devnull, os.O_RDWR), stream)
        awaited_pid = first_pid if until == "first" else None
        status = _watch(socket, wakeup_reader, int(harness), awaited_pid)
    except OSError:  # the harness has gone
        pass
    finally:
        _kill_all()

    # Without a status, the supervisor was told to end, or the harness has died.
    if status is None and folder:
        import shutil

        shutil.rmtree(folder, ignore_errors=True)
    _exit_with(-signal.SIGKILL if status is None else os.waitstatus_to_exitcode(status))


def _start(argv: tuple[str, ...], etc: str) -> tuple[int, int]:
    """Start the command in a process group of its own. Return its pid, and the errno if it cannot be executed."""
    supervisor = os.getpid()
    errno_reader, errno_writer = os.pipe()
    if not (pid := os.fork()):
        try:
            os.setpgid(0, 0)
            if etc:
                from kingslayer.clusters.processes.own_hosts import use_files

                use_files(etc)
            die_with(supervisor, signal.SIGKILL)
            for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them
                signal.signal(number, signal.SIG_DFL)
            os.execvp(argv[0], argv)  # noqa: S606 - the user's program
        except OSError as error:
            os.write(errno_writer, b"%d" % (error.errno or 0))
        finally:
            os._exit(127)
    os.close(errno_writer)
    # A successful exec closes the pipe, so the read returns nothing.
    return pid, int(os.read(errno_reader, 16) or 0)


def _watch(socket: int, wakeup_reader: int, harness_pid: int, awaited_pid: int | None) -> int | None:
    """Return the wait status of the awaited process, or else of the last one; None if the supervisor must end."""
    status = None
    while os.getppid() == harness_pid:
        try:
            while (pid_and_status := os.waitpid(-1, os.WNOHANG))[0]:
                if pid_and_status[0] == awaited_pid:
                    return pid_and_status[1]
                status = pid_and_status[1]
        except ChildProcessError:  # no child is left
            if status is not None:
                return status

        poller = select.poll()  # a descriptor may be too high for select()
        for descriptor in (socket, wakeup_reader):
            poller.register(descriptor, select.POLLIN)
        for descriptor, _ in poller.poll(LOOK_S * 1000):
            # The harness has closed the socket, or SIGTERM or SIGHUP has arrived.
            if descriptor == socket or set(os.read(wakeup_reader, 4096)) != {signal.SIGCHLD}:
                return None
    return None


def _kill_all() -> None:
    """Kill and reap all processes below the supervisor. Give up after KILL_S."""
    end_s = time.monotonic() + KILL_S
    while time.monotonic() < end_s:
        signal_below(os.getpid(), signal.SIGKILL)
        try:
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass
        except ChildProcessError:
            if not below(os.getpid()):  # on macOS, orphans are not its children
                return
        time.sleep(0.002)


def _exit_with(code: int) -> None:
    """Exit with `code`. A negative code means to die by that signal, such as -9 for SIGKILL."""
    if code < 0:
        forbid_core_dump()
        if code != -signal.SIGKILL:
            signal.signal(-code, signal.SIG_DFL)
        os.kill(os.getpid(), -code)
    os._exit(code % 256)
