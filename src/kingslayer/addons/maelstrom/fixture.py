"""The fixture `maelstrom`: tests of programs that speak Maelstrom's protocol."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from kingslayer.addons.maelstrom.options import Options
from kingslayer.addons.maelstrom.run import MaelstromResult, run
from kingslayer.api.errors import HarnessError
from kingslayer.harness.plugin import options
from kingslayer.harness.plugin.log import PytestLog
from kingslayer.harness.plugin.raising import raise_unless_passed
from kingslayer.harness.plugin.runs import passing_on_signals
from kingslayer.harness.run.signals.interrupt import Interrupted
from kingslayer.harness.session.conclusions import conclude


class Maelstrom:
    """The callable behind the `maelstrom` fixture, which runs a Maelstrom test on a program.

    Args:
        store: the folder that keeps the runs.
        session: the pytest session to stop after Ctrl-C, once the test is reported. With None, pytest exits at once.
        defaults: values of options that a call leaves out.
    """

    def __init__(self, store: Path, session: pytest.Session | None = None, /, **defaults: Any) -> None:
        self._store = store
        self._session = session
        self._defaults = defaults

    def __call__(
        self, program: str | Path, *args: str, nodes: int | str | None = None, **flags: Any
    ) -> MaelstromResult:
        """Run a program as the nodes of a cluster, and return the run if it is valid.

        Args:
            program, args: the command of a node.
            nodes: the number of nodes, or their comma-separated names.
            flags: the options of `kingslayer maelstrom test`, such as workload="broadcast" or time_limit=20.

        Raises:
            AnomalyFound: the program broke a promise.
            Inconclusive: the run proves nothing.
            HarnessError: an option is wrong, or a node does not start, ends, or breaks the protocol.
        """
        __tracebackhide__ = True
        values = self._defaults | {"bin": str(program), "args": [*map(str, args)]} | flags
        # Maelstrom has one option for the names of the nodes, and another for their number.
        values = {"nodes" if isinstance(nodes, str) else "node_count": nodes} | values
        try:
            with passing_on_signals(self._stop_session):
                result = run(Options.parse(values), self._store, PytestLog())
        except Interrupted as error:
            self._stop_session(error.message)
            pytest.skip(error.message)
        except HarnessError as error:
            raise error.with_traceback(None) from None  # our frames would hide the message
        raise_unless_passed(conclude(result, (), ""), self._stop_session)
        return result

    def _stop_session(self, why: str) -> None:
        """Stop pytest after a signal. The run has caught the signal, so pytest has not seen it."""
        if self._session is None:
            pytest.exit(why, returncode=pytest.ExitCode.INTERRUPTED)
        self._session.shouldstop = why


def create(request: pytest.FixtureRequest) -> Maelstrom:
    """Return the fixture's value, with the session's options as its defaults."""
    time_limit = options.value(request.config, "--cluster-time-limit")
    seed = options.value(request.config, "--cluster-seed")
    return Maelstrom(options.store(request.config), request.session, time_limit=time_limit, seed=seed)
