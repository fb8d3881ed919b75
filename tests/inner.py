"""Starts the `kingslayer` and `pytest` processes of tests from one import, which would cost each a second of CPU time.

`inner.run` takes the arguments of `subprocess.run`. Tests of signals, of imports and of the installation need a new
interpreter, and call `subprocess` themselves.
"""

from __future__ import annotations

import atexit
import io
import os
import pickle
import runpy
import signal
import site
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from kingslayer.harness.session.pool import warm
from kingslayer.harness.session.pool.forker import Forker

SCRIPTS = Path(sys.executable).parent
COMMAND = (str(SCRIPTS / "kingslayer"),)
MODULES = (
    __name__,
    *warm.MODULES,
    "kingslayer.harness.cli.main",
    "kingslayer.harness.cli.run",
    "kingslayer.harness.session.unattended",
)
FORKER = Forker(MODULES)


def run(
    argv, *, cwd=None, env=None, capture_output=False, stdout=None, stderr=None, text=False, check=False, timeout=None
):
    """Run `kingslayer …`, `pytest …` or `python -m pytest …` of this environment."""
    argv = [os.fspath(word) for word in argv]
    is_script = argv[0] in (*COMMAND, str(SCRIPTS / "pytest"))
    assert is_script or argv[:3] == [sys.executable, "-m", "pytest"], f"use subprocess.run for {argv}"
    if capture_output:
        stdout = stderr = subprocess.PIPE

    with ExitStack() as files:
        order, out, err = (files.enter_context(tempfile.TemporaryFile()) for _ in range(3))
        pickle.dump((argv, os.path.abspath(cwd or "."), dict(os.environ if env is None else env)), order)
        order.flush()
        out_descriptor = _descriptor(stdout, inherited=1, captured=out)
        if stderr == subprocess.STDOUT:
            err_descriptor = out_descriptor
        else:
            err_descriptor = _descriptor(stderr, inherited=2, captured=err)

        child = FORKER.fork(f"{__name__}:_main", [order.fileno(), out_descriptor, err_descriptor], shows_errors=True)
        try:
            code = child.wait(timeout)
        except BaseException as error:
            child.send_signal(signal.SIGKILL)
            child.wait()
            error.add_note(_read(out, text=True) + _read(err, text=True))
            raise

        done = subprocess.CompletedProcess(argv, code)
        if stdout == subprocess.PIPE:
            done.stdout = _read(out, text)
        if stderr == subprocess.PIPE:
            done.stderr = _read(err, text)
    if check:
        done.check_returncode()
    return done


def run_pytest(pytester, *words):
    """Do what `pytester.runpytest_subprocess` does."""
    temporary = tempfile.mkdtemp(prefix="runpytest-", dir=pytester.path)
    paths = os.pathsep.join(filter(None, [os.getcwd(), os.environ.get("PYTHONPATH")]))
    argv = [sys.executable, "-m", "pytest", f"--basetemp={temporary}", *words]

    started_s = time.monotonic()
    done = run(argv, env=os.environ | {"PYTHONPATH": paths}, capture_output=True, text=True)
    print(done.stdout, done.stderr)
    lines = done.stdout.splitlines(), done.stderr.splitlines()
    return pytest.RunResult(done.returncode, *lines, duration=time.monotonic() - started_s)


def pytest_sessionfinish():
    """End the process that has the import, before the host is checked."""
    FORKER.close()


def _descriptor(wanted, *, inherited, captured):
    if wanted is None:
        return inherited
    if wanted == subprocess.PIPE:
        return captured.fileno()
    return wanted.fileno()


def _read(file, text):
    file.seek(0)
    return file.read().decode() if text else file.read()


def _main(order_descriptor, out_descriptor, err_descriptor):
    """In the child: begin as a new interpreter would, run the program, and end as an interpreter does."""
    with open(order_descriptor, "rb") as order:
        order.seek(0)
        argv, folder, environment = pickle.load(order)
    os.dup2(out_descriptor, 1)
    os.dup2(err_descriptor, 2)
    os.close(out_descriptor)
    os.close(err_descriptor)
    sys.stdout = sys.__stdout__ = io.TextIOWrapper(open(1, "wb"), line_buffering=True)  # noqa: SIM115

    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environment)
    tempfile.tempdir = None
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGINT])

    is_module = argv[0] == sys.executable
    own_paths = [os.path.abspath(path) for path in environment.get("PYTHONPATH", "").split(os.pathsep) if path]
    standard_paths = [path for path in sys.path if path.startswith(sys.base_prefix) and "site-packages" not in path]
    sys.path[:] = [folder if is_module else str(SCRIPTS), *own_paths, *standard_paths]
    site.addsitepackages(None)
    for name in (__name__, __package__):  # a project has a package `tests` of its own
        del sys.modules[name]

    sys.modules["kingslayer"].__doc__ += "PYTEST_DONT_REWRITE"  # or pytest warns that it is imported already

    code = 0
    try:
        if is_module:
            sys.argv = argv[2:]
            runpy.run_module("pytest", run_name="__main__", alter_sys=True)
        else:
            sys.argv = argv
            runpy.run_path(argv[0], run_name="__main__")
    except SystemExit as end:
        code = end.code or 0
    threading._shutdown()
    atexit._run_exitfuncs()
    sys.stdout.flush()
    os._exit(code)
