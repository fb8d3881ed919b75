"""Hypothesis draws the steps of an experiment on the simulated coordinator, and shrinks a failure to the fewest.

    pytest test_state_machine.py

The coordinator gets a deliberate bug: its locks expire by the time of day. So this test fails.
"""

from contextlib import ExitStack

from hypothesis import Phase, settings, strategies
from hypothesis.stateful import RuleBasedStateMachine, rule, run_state_machine_as_test

# With a fixed seed, the same steps always give the same history. Shrinking needs that.
SIMULATED = {"system": "coordinator", "backend": "simulated", "nodes": 3, "seed": 1}
OPTIONS = {"bug": "lease-by-wall-clock"}

NODE = strategies.sampled_from(["n1", "n2", "n3"])


class Steps(RuleBasedStateMachine):
    """One experiment. No step asserts anything, because kingslayer judges the history at the end."""

    def __init__(self, experiment):
        super().__init__()
        self.stack = ExitStack()
        self.run = self.stack.enter_context(experiment("lock", load=False, options=OPTIONS, **SIMULATED))

    @rule(node=NODE)
    def acquire(self, node):
        self.run.client(node).try_acquire("door", ttl_s=60)

    @rule(node=NODE)
    def cut_off(self, node):
        with self.run.partition(node):
            self.run.sleep(1)

    @rule(node=NODE)
    def kill(self, node):
        with self.run.kill(node):
            self.run.sleep(1)

    @rule()
    def set_clock(self):
        with self.run.clock(self.run.leader(), offset_s=3600):
            self.run.sleep(1)

    def teardown(self):
        self.stack.close()


def test_no_steps_break_the_lock(experiment):
    # Hypothesis's phase `explain` traces each line, which would make the simulation six times slower.
    phases = [Phase.generate, Phase.shrink]
    limits = settings(phases=phases, stateful_step_count=8, deadline=None, derandomize=True, report_multiple_bugs=False)
    run_state_machine_as_test(lambda: Steps(experiment), settings=limits)
