"""The agent's own chains of iptables. They drop packets, or pass them to the agent's queues.

A chain exists only while it has rules. So the rules of a healed node are those that it had before.
"""

from __future__ import annotations

import socket
from collections.abc import Collection, Mapping, Sequence

from kingslayer.clusters.agent.processes import AgentRefusal, tool

CUT = "KINGSLAYER-CUT"
"""Drops packets from other nodes, for partitions."""
SHAPE = "KINGSLAYER-SHAPE"
"""Loses packets from other nodes, or passes them to queues."""
FROM_CLIENTS = "KINGSLAYER-FROM"
TO_CLIENTS = "KINGSLAYER-TO"
QUERIES = "KINGSLAYER-QUERIES"
ANSWERS = "KINGSLAYER-ANSWERS"
"""Pass the packets to and from shared services to a queue."""
RELAYED = "KINGSLAYER-RELAYED"
"""Redirects the replicas' connections to the relay of a shared service. It is in the table nat."""
HOOKS = {
    CUT: "INPUT",
    SHAPE: "INPUT",
    FROM_CLIENTS: "INPUT",
    TO_CLIENTS: "OUTPUT",
    QUERIES: "OUTPUT",
    ANSWERS: "INPUT",
    RELAYED: "PREROUTING",
}
"""The kernel's chain that leads to each of ours."""


class Firewall:
    """The rules of our chains."""

    def __init__(self) -> None:
        self.present: set[str] = set()
        self.spared: dict[str, str] = {}

    def spare(self, client: str, client_port: int, port: int) -> None:
        """Let all packets of one TCP connection pass, whatever other rules say."""
        self.spared = {
            "INPUT": f"-p tcp -s {client}/32 --sport {client_port} --dport {port} -j RETURN",
            "OUTPUT": f"-p tcp -d {client}/32 --dport {client_port} --sport {port} -j RETURN",
        }
        self.spared["PREROUTING"] = self.spared["INPUT"]

    def set(self, rules: Mapping[str, Sequence[str]]) -> None:
        """Give chains these rules, in place of any others. A chain without rules is removed."""
        if self.spared:
            # Each chain that has any rules begins with the exception for the spared connection.
            rules = {chain: wanted and [self.spared[HOOKS[chain]], *wanted] for chain, wanted in rules.items()}
        if any(wanted or chain in self.present for chain, wanted in rules.items()):
            tool(["iptables-restore", "-n"], restore_script(rules, self.present))
            self.present = self.present - set(rules) | {chain for chain, wanted in rules.items() if wanted}

    def rules(self, *chains: str) -> list[str]:
        """Return the rules of these chains that drop packets or pass them on, as the kernel lists them."""
        listed = [tool(["iptables", "-S", chain]) for chain in chains if chain in self.present]
        lines = [line for text in listed for line in text.splitlines()]
        return [line for line in lines if line.startswith("-A") and not line.endswith("-j RETURN")]

    def dropped(self, chain: str) -> dict[str, int]:
        """Return how many packets a chain has dropped, by the other end of the link."""
        side = "-d" if HOOKS[chain] == "OUTPUT" else "-s"
        return parse_dropped(tool(["iptables", "-v", "-S", chain]), chain, side) if chain in self.present else {}


def restore_script(rules: Mapping[str, Sequence[str]], present: Collection[str]) -> str:
    """Return the input of `iptables-restore --noflush` that gives chains these rules, and changes no other chain.

    Args:
        rules: by chain. All chains must be in the same table.
        present: the chains that exist now.
    """
    lines = ["*nat" if RELAYED in rules else "*filter"]
    for chain, wanted in rules.items():
        if wanted or chain in present:
            lines.append(f":{chain} - [0:0]")  # this creates the chain, or empties it
        if wanted and chain not in present:
            # Append these two chains, and put the others first: a packet that passes a queue skips all later rules.
            where = "-A" if chain in (QUERIES, SHAPE) else "-I"
            lines.append(f"{where} {HOOKS[chain]} -j {chain}")
        lines += [f"-A {chain} {rule}" for rule in wanted]
        if chain in present and not wanted:
            lines += [f"-D {HOOKS[chain]} -j {chain}", f"-X {chain}"]
    return "\n".join([*lines, "COMMIT", ""])


def parse_dropped(listing: str, chain: str, side: str = "-s") -> dict[str, int]:
    """Return the packets that whole-link rules have dropped, by address, from the output of `iptables -v -S`.

    Args:
        listing: that output.
        chain: the chain whose rules count.
        side: "-s" for rules about sources, "-d" for rules about targets.
    """
    counts = {}
    for words in map(str.split, listing.splitlines()):
        # A rule with "statistic" drops only a share of the packets. "-c" precedes the packet counter.
        drops = words[:2] == ["-A", chain] and words[-2:] == ["-j", "DROP"] and "statistic" not in words
        if drops and side in words and "-c" in words:
            other = words[words.index(side) + 1].partition("/")[0]
            counts[other] = int(words[words.index("-c") + 1])
    return counts


def address(text: str) -> str:
    """Return an IPv4 address in its usual form. Nothing else may become part of a rule.

    Raises:
        AgentRefusal: it is not an IPv4 address.
    """
    try:
        return socket.inet_ntop(socket.AF_INET, socket.inet_pton(socket.AF_INET, text))
    except (OSError, TypeError, ValueError):
        raise AgentRefusal(f"cannot make a firewall rule for {text!r}, which is not an IPv4 address") from None
