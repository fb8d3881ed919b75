"""Drives a node's agent through clock skews and failpoints, and prints what the servers did as lines of JSON.

    python arm_guest.py FOLDER HEALS

It needs only the standard library, the agent and etcd, so that it can run on the emulated machine.
"""

import calendar
import contextlib
import json
import os
import socket
import subprocess
import sys
import time

HOUR_S = 3600
PORT = 23790
PYTHON = f"""
import socket, threading, time
def read_clocks():
    while True:
        for _ in range(100): time.time()
        time.sleep(0.005)
threading.Thread(target=read_clocks).start()
listener = socket.create_server(("127.0.0.1", {PORT}))
while True:
    with listener.accept()[0] as client:
        client.recv(999)
        client.sendall(time.strftime("HTTP/1.0 200 OK\\nDate: %a, %d %b %Y %T GMT", time.gmtime(time.time())).encode())
"""
URL = f"http://127.0.0.1:{PORT}"
SERVERS = {
    "python": [sys.executable, "-Sc", PYTHON],
    "go": ["etcd", f"--listen-client-urls={URL}", f"--advertise-client-urls={URL}", "--data-dir=data"],
}
PUT = ("POST /v3/kv/put", '{"key": "YQ==", "value": "Yg=="}')
PUT_FUNCTION = r"etcdserver\.\(\*EtcdServer\)\.Put$"


class Agent:
    def __init__(self):
        code = "from kingslayer.clusters.agent.main import main; main()"
        self.process = subprocess.Popen([sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.process.stdout.readline()

    def __call__(self, command, **args):
        os.write(self.process.stdin.fileno(), json.dumps({"id": 1, "cmd": command, "args": args}).encode() + b"\n")
        reply = json.loads(self.process.stdout.readline())
        assert "ok" in reply, (command, reply)
        return reply["ok"]

    def start(self, name):
        self("start", argv=SERVERS[name], env={"ETCD_UNSUPPORTED_ARCH": "arm64"}, log="log", assertions="none")
        until(lambda: " 200 " in ask(*PUT))


def until(found):
    for _ in range(600):
        if result := found():
            return result
        time.sleep(0.1)
    raise TimeoutError


def ask(line, body=""):
    """Return the server's answer to a request over HTTP; "" if there is none."""
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", PORT), 30) as connection:
        connection.sendall(f"{line} HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        return connection.makefile().read()
    return ""


def offset_h():
    """Return how far the date in the server's answer is ahead."""
    date = ask("GET /version").partition("Date: ")[2].partition(" GMT")[0]
    return round((calendar.timegm(time.strptime(date, "%a, %d %b %Y %H:%M:%S")) - time.time()) / HOUR_S, 2)


def measured(agent):
    """Return the offset that the agent measures, and whether the server has the kernel's vDSO."""
    (look,) = agent("clock.read")
    return [round(look["readings"]["realtime"]["offset_ns"] / 1e9 / HOUR_S, 2), look["intact"]]


def skews(agent, heals):
    for hours in (number * (-1) ** number for number in range(1, heals + 1)):
        agent("clock.skew", steps=[(1000, hours * HOUR_S * 10**9, 0)], clocks=["realtime"])
        skewed = [offset_h(), *measured(agent)]
        agent("clock.restore")
        yield {"hours": hours, "skewed": skewed, "healed": offset_h()}


def strike(agent, part, pattern, action):
    agent(f"{part}.watch", pattern=pattern)
    agent(f"{part}.arm", action=action, hold_ms=50, nth=1, site="", but=[], after=[])
    is_answered = " 200 " in ask(*PUT)
    hit = until(lambda: (hit := agent(f"{part}.hit")) and hit.get("done") and hit)
    agent(f"{part}.disarm")
    return {"site": hit["site"], "is_answered": is_answered, "state": agent("state")}


def tell(step, result):
    print(json.dumps([step, result]), flush=True)


def main(folder, heals):
    agent = Agent()
    tell("machine", os.uname().machine)
    agent("setup", ip="127.0.0.1", folder=folder, peers=[], parts=["clock", "file_points", "function_points"])
    for name in SERVERS:
        agent("wipe")
        agent.start(name)
        for result in skews(agent, int(heals)):
            tell(name, result)
        tell("afterwards", [agent("ends"), measured(agent)])
    tell("functions", agent("function_points.count", pattern=""))
    tell("function delay", strike(agent, "function_points", PUT_FUNCTION, "delay"))
    agent("function_points.watch", pattern="")
    is_answered = " 200 " in ask(*PUT)
    tell("all functions", [is_answered, len(agent("function_points.sites")), *skews(agent, 1)])
    tell("function kill", strike(agent, "function_points", PUT_FUNCTION, "kill"))
    agent.start("go")
    tell("crash point", strike(agent, "file_points", "fdatasync .*wal", "kill"))
    agent.process.communicate()


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except Exception:
        with open(f"{sys.argv[1]}/log") as log:
            print(log.read()[-3000:], ask(*PUT))
        raise
