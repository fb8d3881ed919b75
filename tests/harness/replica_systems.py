"""Systems in memory whose clients get right answers, while something happens to the replica n3."""

from dataclasses import replace

from kingslayer import Definite, Features, NodeDigest, NodeStatus
from tests.harness.evidence_systems import Intercepted, now_s


class Replicated(Intercepted):
    """It is correct. Each write is an entry that every node applies and logs."""

    info = replace(Intercepted.info, failover_s=0.5, available=True)
    index = 0

    async def boot(self, nodes):
        self.nodes = nodes
        await super().boot(nodes)

    def age_s(self):
        return now_s() - self.booted_s

    def applied(self, node):
        return self.index

    def hash(self, node):
        return f"h{self.applied(node)}"

    async def call(self, name, method, *args):
        answer = await method(*args)
        if name == "write":
            self.index += 1
            for node in self.nodes:
                node.log(f"applied {self.applied(node)} {self.hash(node)}")
        return answer

    async def status(self, node):
        return NodeStatus((await super().status(node)).role, revision=self.applied(node))

    async def digest(self, node, at):
        return NodeDigest(self.applied(node), self.hash(node))


class RepairedBySnapshot(Replicated):
    def hash(self, node):
        return "wrong" if node.name == "n3" and 1 < self.age_s() < 4 else super().hash(node)


class TornDigests(Replicated):
    """It is correct, but just after a write n3 answers with the new index and the old hash."""

    called_s = 0.0

    async def call(self, name, method, *args):
        self.called_s = now_s()
        return await super().call(name, method, *args)

    def hash(self, node):
        return "old" if node.name == "n3" and now_s() < self.called_s + 0.3 else super().hash(node)


class Logs(Replicated):
    info = replace(
        Replicated.info,
        digest_lines=[r"applied (?P<at>\d+) (?P<digest>\w+)"],
        leader_lines=[r"won (?P<term>\d+)"],
    )


class OneWrongEntry(Logs):
    def hash(self, node):
        return "wrong" if (node.name, self.index) == ("n3", 7) else super().hash(node)


class LogsOtherLines(Logs):
    info = replace(Logs.info, digest_lines=[r"index=(?P<at>\d+) (?P<digest>\w+)"])


class LogsMore(Logs):
    """It is correct. It logs a second line for each entry, and the checksums of two other logs."""

    info = replace(Logs.info, digest_lines=[*Logs.info.digest_lines, r"log (?P<key>.) (?P<at>\d+) (?P<digest>.)"])

    async def call(self, name, method, *args):
        for node in self.nodes:
            for line in ("applied %d more", "log a %d x", "log b %d y"):
                node.log(line % self.index)
        return await super().call(name, method, *args)


class CutLine(Logs):
    """It is correct. When n3 is killed, it has flushed only a part of its last line."""

    async def boot(self, nodes):
        await super().boot(nodes)
        node, signal = nodes[2], nodes[2].signal

        async def cut_short(number):
            node.log(f"applied {self.index + 1} h")
            node._files["server.log"] = node._files["server.log"].rstrip()
            await signal(number)

        node.signal = cut_short

    async def call(self, name, method, *args):
        self.index += name == "write"
        for node in self.nodes if name == "write" else ():
            if node.running:
                node.log(f"applied {self.index} {self.hash(node)}")
        return await method(*args)


class WrongLongAfterRestart(CutLine):
    def hash(self, node):
        return "wrong" if (node.name, self.index) == ("n3", 30) else super().hash(node)


class BriefLeaders(Logs):
    terms = (5, 6)

    async def boot(self, nodes):
        await super().boot(nodes)
        for node, term in zip(nodes, self.terms, strict=False):
            node.log(f"won {term}")


class BriefRivals(BriefLeaders):
    terms = (5, 5)


class Behind(Replicated):
    until_s = 1e9

    def applied(self, node):
        return min(3, self.index) if node.name == "n3" and self.age_s() < self.until_s else self.index


class BehindWithoutDigest(Behind):
    digest = None


class OwnCounters(BehindWithoutDigest):
    """It is correct. Its `revision` is no applied index: each node counts something of its own."""

    def applied(self, node):
        return super().applied(node) + 1000 * (node.name == "n1")


class BehindBesideBusy(Behind):
    async def status(self, node):
        if node.name == "n1" and 10 < self.age_s() < 11:
            raise OSError("busy")
        return await super().status(node)


class BacksOff(Behind):
    until_s = 20


class Crawls(Replicated):
    def applied(self, node):
        return min(int(self.age_s() / 2), self.index) if node.name == "n3" else self.index


class LearnsWithNextEntry(Replicated):
    def applied(self, node):
        return max(0, self.index - (node.name == "n3"))


class InstallsWhileIdle(TornDigests):
    """The first time that the clients stop, n3 installs snapshots and applies nothing, until a few more writes came."""

    hash = Replicated.hash
    stuck_at = None

    def applied(self, node):
        is_stuck = node.name == "n3" and self.stuck_at is not None and self.index < self.stuck_at + 5
        return self.stuck_at if is_stuck else self.index

    async def status(self, node):
        if self.stuck_at is None and 0 < self.called_s - self.booted_s < 3 and now_s() > self.called_s + 0.5:
            self.stuck_at = self.index
        if node.name == "n3" and self.applied(node) == self.stuck_at:
            node.log("installed remote snapshot")
        return await super().status(node)


class LogsSnapshots(Replicated):
    """It is correct. One follower logs a line about snapshots whenever it is asked for its status."""

    async def status(self, node):
        if node.name == "n3":
            node.log("scheduler: loaded queue snapshot")
        return await super().status(node)


class NeedsAll(Replicated):
    async def call(self, name, method, *args):
        if any(node.dead() for node in self.nodes):
            raise Definite("no quorum")
        return await super().call(name, method, *args)


class NeedsAllByDesign(NeedsAll):
    info = replace(NeedsAll.info, available=False)


class Deletes(Replicated):
    info = replace(Replicated.info, features={"register": Features(has=["delete"])})

    async def boot(self, nodes):
        self.deleted = set()
        await super().boot(nodes)

    def _facet(self, *args):
        async def delete(key):
            self.deleted.add(key)

        facet = super()._facet(*args)
        facet.delete = delete
        return facet

    async def call(self, name, method, *args):
        return None if name == "read" and args[0] in self.deleted else await super().call(name, method, *args)


class MergesOnRestore(Deletes):
    async def start(self, node):
        self.deleted.clear()
        await super().start(node)
