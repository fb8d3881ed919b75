"""A correct lock whose renewals change its receipt is valid, with a client program and with a Python client."""

import pytest

from tests.support.real.judged import judged, latest
from tests.support.real.ordinary_user import edit, new_system

pytestmark = [pytest.mark.real, pytest.mark.netns]

RENEWS = """def renew(key, owner, ttl_ms):
    new = uuid.uuid4().hex
    update = "UPDATE locks SET owner = ? WHERE key = ?"
    return extend(key, owner, ttl_ms) and database.execute(update, [new, key]) and {"id": new}

OPERATIONS = """
IN_PYTHON = """
import asyncio, contextlib, json, pathlib, urllib.error, urllib.request
from kingslayer import Definite, Features, Grant, SystemInfo
SERVER = pathlib.Path(__file__).resolve().with_name("mine_server.py")

class Lock:
    def __init__(self, node, options): self.url = f"http://{node.ip}:7000/"
    async def open(self): pass
    async def close(self): pass
    async def call(self, name, **fields):
        post = urllib.request.build_opener(urllib.request.ProxyHandler({})).open
        try:
            return json.load(await asyncio.to_thread(post, self.url + name, json.dumps(fields).encode()))
        except urllib.error.HTTPError:
            return False
    async def try_acquire(self, key, ttl_s):
        answer = await self.call("acquire", key=key, ttl_ms=ttl_s * 1000)
        if not answer:
            raise Definite("held", None)
        return Grant(key, answer["owner"])
    async def acquire(self, key, ttl_s):
        while True:
            with contextlib.suppress(Definite):
                return await self.try_acquire(key, ttl_s)
            await asyncio.sleep(0.05)
    async def extend(self, grant, ttl_s):
        return await self.call("extend", key=grant.key, owner=grant.id, ttl_ms=ttl_s * 1000)
    async def release(self, grant):
        return bool(await self.call("release", key=grant.key, owner=grant.id))

class Mine:
    name, version, backends, logs, facets = "mine", "1", ["netns"], ["server.log"], {"lock": Lock}
    info = SystemInfo(features={"lock": Features(has=["try_acquire", "extend", "owner_check"], new_receipts=True)})
    def __init__(self, version, options): pass
    async def install(self): return [SERVER]
    async def start(self, node): await node.start(["python3", str(SERVER), node.ip, node.ip, node.folder, "none"])
    async def boot(self, nodes):
        await self.start(nodes[0])
        while not await self.ready(nodes[0]):
            await asyncio.sleep(0.05)
    async def ready(self, node):
        try:
            return not await Lock(node, {}).release(Grant("", ""))
        except OSError:
            return False
"""


@pytest.mark.parametrize("system", ["kingslayer.toml", "in_python:Mine"])
def test_a_lock_with_new_receipts_is_valid(tmp_path, system):
    folder = new_system(tmp_path, "--kind=lock", "--program")
    edit(folder / "mine_server.py", "OPERATIONS = ", RENEWS)
    edit(folder / "mine_server.py", '"extend": extend', '"extend": renew')
    edit(folder / "mine_client.py", 'call("extend"', 'receipt = call("extend"')
    edit(
        folder / "mine_client.py",
        'case "release"',
        '    return {"type": "ok", "value": receipt}\n        case "release"',
    )
    edit(folder / "kingslayer.toml", "[client.lock]", "[client.lock]\nnew_receipts = true")
    (folder / "in_python.py").write_text(IN_PYTHON)

    judged(folder, system, "--backend=netns", "--nodes=1", "--nemesis=none", "--seed=1", limit_s=3)
    assert any((op.f, op.type) == ("extend", "ok") for op in latest(folder).history().events)
