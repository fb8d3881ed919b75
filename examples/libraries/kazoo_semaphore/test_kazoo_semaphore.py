"""The semaphore of kazoo on three ZooKeeper nodes, as the client of a primitive."""

from kazoo.client import KazooClient

from kingslayer import Operation, Primitive, Role, Server, Workers

acquire = Operation("key", returns=str, role=Role.TAKE, ephemeral=True)
semaphore = Primitive("semaphore", {"acquire": acquire, "release": Operation("grant", role=Role.END)})


@semaphore.step("At most two sessions have a permit, and each keeps it", initial=frozenset())
def permits(held, request):
    if request.f != "acquire":  # a release, or the end of a session
        return held - {request.grant} if request.ok == (request.grant in held) else None
    if not request.ok:  # kazoo also refuses while another client is asking
        return held
    return held | {request.grant} if len(held) < 2 else None


class Semaphore:
    def __init__(self, worker, address):
        self.client = KazooClient(address, timeout=4)
        self.client.start()
        self.permits = {}

    def acquire(self, key):
        permit = self.client.Semaphore(f"/{key}", max_leases=2)
        self.permits[permit.create_path] = permit
        return permit.acquire(blocking=False) and permit.create_path

    def release(self, grant):
        self.client.set(grant, b"")  # raises NoNodeError if the permit is gone, which `release` would hide
        return self.permits[grant].release()

    def close(self):
        self.client.stop()
        self.client.close()


workers = Workers(Semaphore, server=Server(system="zookeeper"), refusals="NoNodeError", faults="partition,pause,kill")


def test_semaphore():
    """The promise holds in life cycles, in races, and under faults."""
    workers.check(semaphore)
