"""Two leaders with the electors of Kubernetes' Python clients. This script does not use kingslayer.

    python confirm_two_leaders.py KUBECONFIG sync|asyncio silent|healthy

A and B campaign for a new Lease in the namespace `default` of a test cluster. A leads, through a relay. With `silent`,
the relay then stops forwarding, as a stuck proxy does. A must stop within 3 s; B takes over after 4 s.
"""

import asyncio
import sys
import threading
import time
import uuid
from importlib import import_module
from urllib.parse import urlsplit

KUBECONFIG, KIND, LINK = sys.argv[1:]
TIMES = {"lease_duration": 4, "renew_deadline": 2, "retry_period": 1}
LEASE = f"two-leaders-{uuid.uuid4()}"

package = "kubernetes" if KIND == "sync" else "kubernetes_asyncio"
client = import_module(f"{package}.client")
config = import_module(f"{package}.config")
Config = import_module(f"{package}.leaderelection.electionconfig").Config
LeaderElection = import_module(f"{package}.leaderelection.leaderelection").LeaderElection
LeaseLock = import_module(f"{package}.leaderelection.resourcelock.leaselock").LeaseLock

events = {}
silent = asyncio.Event()


async def campaign(name, settings):
    def note(what):
        events[f"{name} {what}"] = time.monotonic()

    async def noted(what):
        note(what)

    call = note if KIND == "sync" else noted
    callbacks = {"onstarted_leading": lambda: call("started"), "onstopped_leading": lambda: call("stopped")}
    if KIND == "sync":
        lock = LeaseLock(LEASE, "default", name)
        lock.api_instance = client.CoordinationV1Api(client.ApiClient(settings))  # or A and B would share one client
        threading.Thread(target=LeaderElection(Config(lock, **TIMES, **callbacks)).run, daemon=True).start()
        return
    async with client.ApiClient(settings) as api:
        await LeaderElection(Config(LeaseLock(LEASE, "default", name, api), **TIMES, **callbacks)).run()


async def forward(reader, writer):
    while data := await reader.read(65536):
        if not silent.is_set():
            writer.write(data)


async def main():
    direct = client.Configuration()
    relayed = client.Configuration()
    for settings in (direct, relayed):
        if loading := config.load_kube_config(KUBECONFIG, client_configuration=settings):
            await loading
    server = urlsplit(direct.host)
    tasks = []

    async def relay(reader, writer):
        answers, requests = await asyncio.open_connection(server.hostname, server.port or 443)
        tasks.append(asyncio.gather(forward(reader, requests), forward(answers, writer)))

    port = (await asyncio.start_server(relay, "127.0.0.1", 0)).sockets[0].getsockname()[1]
    relayed.host = f"https://127.0.0.1:{port}"
    relayed.tls_server_name = direct.tls_server_name or server.hostname
    relayed.refresh_api_key_hook = None  # it would set the host back
    tasks.append(asyncio.create_task(campaign("A", relayed)))
    async with asyncio.timeout(30):
        while "A started" not in events:
            await asyncio.sleep(0.1)
    tasks.append(asyncio.create_task(campaign("B", direct)))
    await asyncio.sleep(2)
    began = time.monotonic()
    if LINK == "silent":
        silent.set()
    await asyncio.sleep(20)
    print(", ".join(f"{what} at {at - began:.1f} s" for what, at in events.items()))
    print("leaders after 20 s:", *(x for x in "AB" if f"{x} started" in events and f"{x} stopped" not in events))
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


asyncio.run(main())
