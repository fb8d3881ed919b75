"""The stage plays its scripts to their end."""

from types import SimpleNamespace

from kingslayer.generator.base import SECOND_NS, Wait
from kingslayer.history.op import Call
from kingslayer.workloads.stage import Do, Stage, Until


class OneScript(Stage):
    """Its script waits a second, and then reads."""

    def __init__(self):
        super().__init__(1, is_shared=False, usual_share=0.5, after_s=0, patience_s=60)
        self.outcomes = []

    def phases(self):
        return [[self.script]]

    def pace(self):
        return ""

    def script(self, actor):
        yield Until(self.now_s + 1)
        self.outcomes.append((yield Do(actor, Call("read"))))
        return self.outcomes[-1] == "ok"


def calls_of(stage, clients, seconds):
    """Let each client ask for a call ten times a second, and yield those that get one."""
    idle = SimpleNamespace(next=lambda _: Wait())
    stage.cast(clients, 3)
    for tick in range(10 * seconds.start, 10 * seconds.stop):
        for worker in range(clients):
            context = SimpleNamespace(
                time_ns=tick * SECOND_NS // 10, worker=worker, process=worker, changed=False, on_end=[]
            )
            if type(stage.next(context, idle, 0)) is Call:
                yield worker


def test_a_script_begins_again_if_its_client_has_left():
    """A slow cluster gets fewer clients. A script that waited for one of the others would hold up all later ones."""
    stage = OneScript()
    assert [*calls_of(stage, 20, range(1))] == []
    assert [*calls_of(stage, 5, range(1, 4))] == [2]
    assert stage.outcomes == [None]
