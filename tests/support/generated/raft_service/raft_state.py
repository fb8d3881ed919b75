"""The replicated state. Locks, leaderships, leases and claims are all holds on a key."""

from dataclasses import dataclass, field


@dataclass
class State:
    holds: dict = field(default_factory=dict)
    tasks: dict = field(default_factory=dict)
    attached: dict = field(default_factory=dict)
    registers: dict = field(default_factory=dict)
    removed: dict = field(default_factory=dict)
    added: dict = field(default_factory=dict)

    def owned(self, command):
        """Return the hold that a command names, unless it has ended."""
        hold = self.holds.get(command["key"])
        return hold if hold and hold["owner"] == command["owner"] else None

    def execute(self, index, command):
        """Return the result of a command, or None to refuse it. Its field `id` is unique."""
        key = command.get("key")
        match command["op"]:
            case "take" if key not in self.holds:
                return self._grant(key, command.get("value"), index, command)
            case "lease":
                return self._grant(command["id"], None, index, command)
            case "holder":
                return self.holds.get(key)
            case "renew" if hold := self.owned(command):
                ttl_ms = command.get("ttl_ms", hold["ttl_ms"])
                self.holds[key] = hold | {"ttl_ms": ttl_ms, "version": index, "time_s": command["time_s"]}
                return self.holds[key]
            case "release" if self.owned(command):
                return self.holds.pop(key)
            case "expire" if key in self.holds and self.holds[key]["version"] == command["version"]:
                return self.holds.pop(key)

            case "attach" if command["lease"] in self.holds:
                self.attached[key] = {"lease": command["lease"], "value": command["value"]}
                return {}
            case "read" if key in self.attached and self.attached[key]["lease"] in self.holds:
                return self.attached[key]

            case "submit":
                self.tasks[command["id"]] = command["value"]
                return {}
            case "claim":
                for task, payload in self.tasks.items():
                    if task not in self.holds and task not in command.get("skipped", ()):
                        return self._grant(task, payload, index, command)
            case "complete" if self.owned(command):
                del self.tasks[key]
                return self.holds.pop(key)

            case "get":
                return self.registers.get(key)
            case "put":
                self.registers[key] = {"value": command["value"]}
                return {}

            case "remove":
                self.removed[key] = index
                return {}
            case "add":
                self.removed.pop(key, None)
                self.added[key] = index
                return {}
        return None

    def _grant(self, key, value, index, command):
        self.holds[key] = {
            "key": key,
            "value": value,
            "owner": command["id"],
            "token": index,
            "version": index,
            "ttl_ms": command["ttl_ms"],
            "time_s": command["time_s"],
        }
        return self.holds[key]
