"""The workloads `txn-append`, `txn-register` and `bank`: transactions over several keys.

Only a few keys are active at a time, so that transactions conflict. Each key is replaced after some writes.

After the last heal, `change` shows that the cluster accepts writes, and `final` reads what has survived, with one
client for each key.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Mapping, Sequence
from random import Random
from types import MappingProxyType
from typing import Any, Final

from kingslayer.api.errors import ContractError, ImpossibleValue
from kingslayer.api.facets import Transactions
from kingslayer.api.protocols import Checker, Client
from kingslayer.checkers import checker_for
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.checkers.transactions.levels import LEVELS, STRONGEST
from kingslayer.generator import Generator, calls, limit, mix, on_keys, retry
from kingslayer.history.op import Call
from kingslayer.workloads.data import canaries
from kingslayer.workloads.workload import KEYS, LAST, STUCK_S, FacetClient, Traits, key_names, require, until_changed

WRITES_PER_KEY: Final = 60
"""Each read returns a whole list, so longer lists would make the history grow quadratically."""
PARTS_MAX: Final = 4
TXN: Final = "txn"
ACCOUNTS: Final = 5
CLIENTS_PER_BANK: Final = 10
BANK_OPS: Final = 200
"""The number of operations on one set of accounts, after which clients switch to a fresh set."""
FORM: Final = (
    "return the transaction's micro-operations in the same order, "
    "with the third element of each read set to the value read"
)


class TransactionClient(FacetClient):
    """A client that runs transactions, and checks the shape of their results."""

    _facet: Transactions

    async def invoke(self, call: Call) -> Any:
        """Run one transaction, and return its micro-operations with the read values filled in."""
        if call.f != TXN:
            raise ContractError(f"the transaction client does not support the operation {call.f!r}")
        answer = await self._facet.transact(call.value)
        # A micro-operation is [f, key, value], and only the value may differ from the request.
        has_same_parts = len(answer) == len(call.value) and all(
            [*answered][:2] == requested[:2] for answered, requested in zip(answer, call.value, strict=False)
        )
        require(has_same_parts, "transactions.transact", answer, FORM, ImpossibleValue)
        return answer


def _writes(call: Call) -> bool:
    """Return whether a transaction has any micro-operation other than a read."""
    return any(f != "r" for f, _, _ in call.value)


class TxnAppendWorkload:
    """As in Elle, a transaction has one to four parts. Half of them append a unique element, and half read a list.

    This detects more anomalies than `txn-register`, because each read of a list reveals the order of the writes.
    """

    name = "txn-append"
    summary = "transactions append to several lists and read them; they must be strictly serializable"
    traits = Traits(canary=canaries.of_transactions("append"), writes=_writes)
    facets: Sequence[str] = ("transactions",)
    options: Mapping[str, Sequence[str]] = {"consistency": tuple(LEVELS), "keys": KEYS}
    model = "list-append"
    write = "append"

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._consistency = options.get("consistency", STRONGEST)
        self._numbers = itertools.count(1)
        self._written = dict.fromkeys(key_names(options, "t"), 0)
        self._used = list(self._written)
        self._own_keys: list[Any] = []

    def add_own_key(self, key: Any) -> None:
        """Note a key that a test writes, so that it is read at the end, too."""
        if key not in self._own_keys:
            self._own_keys.append(key)

    def client(self, facet: Transactions) -> Client:
        """Return a client that runs this workload's transactions through the system's transaction client."""
        return TransactionClient(facet)

    def generator(self) -> Generator:
        """Return an infinite generator of transactions."""
        return calls(self._transaction)

    def change(self) -> Generator:
        """Return the final change: a transaction that writes a fresh key."""
        return until_changed(LAST, lambda _: Call(TXN, None, [[self.write, LAST, next(self._numbers)]]))

    def final(self) -> Generator:
        """Return the final operations: a read of every used key, each retried until it succeeds."""
        return on_keys(
            lambda: [*self._used, *self._own_keys], 1, lambda key: retry(Call(TXN, None, [["r", key, None]]))
        )

    def checkers(self) -> Sequence[Checker]:
        """Return the checkers for the isolation level, and for liveness after the last heal."""
        return (checker_for(self.model, consistency=self._consistency), Liveness((TXN,), STUCK_S))

    def _transaction(self, random: Random) -> Call:
        """Return a transaction of a few reads and unique writes on the active keys."""
        parts: list[list[Any]] = []
        for _ in range(random.randint(1, PARTS_MAX)):
            key = random.choice(list(self._written))
            if random.random() < 0.5:
                parts.append(["r", key, None])
            else:
                parts.append([self.write, key, next(self._numbers)])
                self._count_write(key)
        return Call(TXN, None, parts)

    def _count_write(self, key: str) -> None:
        """Count a write, and replace its key with a fresh one after WRITES_PER_KEY of them."""
        self._written[key] += 1
        if self._written[key] >= WRITES_PER_KEY:
            del self._written[key]
            fresh_key = f"t{len(self._used)}"
            self._used.append(fresh_key)
            self._written[fresh_key] = 0


class TxnRegisterWorkload(TxnAppendWorkload):
    """As `txn-append`, but half of the parts write a unique value, and half read."""

    name = "txn-register"
    summary = "transactions write several registers and read them; they must be strictly serializable"
    traits = Traits(canary=canaries.of_transactions("w"), writes=_writes)
    model = "rw-register"
    write = "w"


class BankClient(TransactionClient):
    """The client of the bank workload. Each account is stored as a list of amounts, whose sum is its balance."""

    async def invoke(self, call: Call) -> Any:
        """Do one transaction. Return the balance of each account for a read, and the call's value for a transfer."""
        accounts = [f"{call.key} {number}" for number in range(ACCOUNTS)]
        if call.f == "read":
            parts = await super().invoke(Call(TXN, None, [["r", account, None] for account in accounts]))
            return {account: sum(amounts or ()) for _, account, amounts in parts}
        if call.f != "transfer":
            raise ContractError(f"the bank client does not support the operation {call.f!r}")
        source, target, amount = call.value
        changes = [["append", accounts[source], -amount], ["append", accounts[target], amount]]
        await super().invoke(Call(TXN, None, changes))
        return call.value


class BankWorkload:
    """`transfer` moves money between five accounts, with the value `[from, to, amount]`.

    `read` returns all balances.
    """

    name = "bank"
    summary = "transactions move money between accounts; every read must see the same total"
    traits = Traits(stores=("transfer",), canary=canaries.of_transactions("append"))
    facets: Sequence[str] = ("transactions",)
    options: Mapping[str, Sequence[str]] = MappingProxyType({})

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._used: list[str] = []

    def client(self, facet: Transactions) -> Client:
        """Return a client that transfers money and reads balances through the system's transaction client."""
        return BankClient(facet)

    def generator(self) -> Generator:
        """Return an infinite mix of transfers and balance reads."""
        operations = mix(calls(_transfer), calls(lambda _: Call("read")))
        return on_keys(self._banks, CLIENTS_PER_BANK, lambda _: limit(BANK_OPS, operations))

    def change(self) -> Generator:
        """Return the final change: a transfer between fresh accounts."""
        return until_changed(LAST, _transfer)

    def final(self) -> Generator:
        """Return the final operations: a read of each set of accounts, retried until it succeeds."""
        return on_keys(lambda: self._used, 1, lambda _: retry(Call("read")))

    def checkers(self) -> Sequence[Checker]:
        """Return the checkers for a constant total balance, and for liveness after the last heal."""
        return (checker_for(self.name), Liveness(("read", "transfer"), STUCK_S))

    def _banks(self) -> Iterator[str]:
        """Yield the names of fresh sets of accounts, and remember them for the final reads."""
        for number in itertools.count():
            self._used.append(f"bank {number}")
            yield self._used[-1]


def _transfer(random: Random) -> Call:
    """Return a transfer between two different accounts, as [source, target, amount].

    Accounts start at 0 and may be overdrawn, so any amount will do. Only the total is checked.
    """
    return Call("transfer", None, [*random.sample(range(ACCOUNTS), 2), random.randint(1, 9)])
