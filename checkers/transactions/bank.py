"""The checker `bank`: transfers never change the total of all accounts."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from fractions import Fraction
from typing import Any, Final, NamedTuple

from kingslayer.checkers.edn_maps import as_dict
from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.telling_answers import reads_after_writes
from kingslayer.checkers.transactions.levels import refuse_levels
from kingslayer.checkers.words import show
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.op import freeze
from kingslayer.history.verdict import Verdict

Amount = int | Fraction

_NUMBER: Final = re.compile(r"#?(-?\d{1,100}(?:\.\d{1,100})?(?:[eE][+-]?\d\d?)?|-?\d{1,100}/[1-9]\d{0,99})[MN]?")
"""A number in a text: SQL drivers return NUMERIC so, and a history holds the decimals and ratios of EDN so."""
_ROUNDING: Final = Fraction(1, 10**12)
"""Floating-point balances may have drifted by this share of their size."""


class _Read(NamedTuple):
    """What a read returned.

    Attributes:
        balances: by account; None for nil.
        slack: by how much rounding may have changed the total.
    """

    operation: RecordedOperation
    balances: dict[str, Amount | None]
    total: Amount
    slack: Amount


class Bank:
    """Accounts between which clients transfer money. Each key is a bank.

    Operations: `read` returns a map from each account to its balance, or a list of the balances. The others are
    transfers, and do not count.

    Detects, as Jepsen's `bank` does:

    - "wrong total": a read has another total than the given one, or than most reads;
    - "wrong accounts": a read has other accounts than most reads, or a balance of nil;
    - "negative balance", unless that is allowed.

    Cannot detect: a wrong balance where the total is right. Without a given total: money that was lost before the
    first read.

    Cost: linear.

    Why it is sound: a transfer takes from one account what it gives to another one. So if each read sees all accounts
    in a state between transactions, all totals are equal. Decimals are added exactly.

    Args:
        total_amount: the sum of the balances in each bank; None if it is unknown.
        allow_negative_balances: False if transfers check the balance first.
    """

    model = "bank"

    def __init__(
        self,
        consistency: str = "",
        *,
        total_amount: float | Fraction | None = None,
        allow_negative_balances: bool = True,
        **_: object,
    ) -> None:
        refuse_levels(self.model, consistency)
        self.name = self.model
        self._total = None if total_amount is None else Fraction(str(total_amount))
        self._allows_negative = allow_negative_balances

    def check(self, history: History) -> Verdict:
        """Decide the history.

        Raises:
            HistoryError: a read returned no balances.
        """
        reads_by_bank: dict[Any, list[_Read]] = defaultdict(list)
        for operation in history.operations(("read",)):
            if operation.answer:
                reads_by_bank[freeze(operation.invocation.key)].append(_read(history, operation))
        findings = [finding for reads in reads_by_bank.values() for finding in self._findings(reads)]

        read_ends = [read.operation.ret for reads in reads_by_bank.values() for read in reads if read.balances]
        first_transfer = next(
            (transfer.invoke for transfer in history.operations(("transfer",)) if transfer.outcome != "fail"), -1
        )
        if not findings and max(read_ends, default=-1) <= first_transfer:
            reason = f"no operation read the accounts{' after a transfer began' if read_ends else ''}"
            return Verdict(status="unknown", engine=self.name, reasons=(reason,))
        if not findings and self._total is None and all(len(reads) == 1 for reads in reads_by_bank.values()):
            reason = "the total was not checked, because one read has nothing to agree with: give --total-amount"
            if self._allows_negative:
                return Verdict(status="unknown", engine=self.name, reasons=(reason,))
            proved = "No balance is negative."
            situations = reads_after_writes(history)
            return verdict_of(self.name, (), engine=self.name, proved=proved, reasons=[reason], situations=situations)

        total = "the same total" if self._total is None else f"the total {_shown(self._total)}"
        proved = f"All reads saw the same accounts and {total}"
        proved += "." if self._allows_negative else ", and no negative balance."
        return verdict_of(self.name, findings, engine=self.name, proved=proved, situations=reads_after_writes(history))

    def _findings(self, reads: Sequence[_Read]) -> Iterator[Finding]:
        """Yield the anomalies of one bank. Each read is compared with the most common accounts and total."""
        ((most_common, _),) = Counter((frozenset(read.balances), read.total) for read in reads).most_common(1)
        usual_read = next(read for read in reads if (frozenset(read.balances), read.total) == most_common)
        for read in reads:
            this_read = [read.operation]
            both = [usual_read.operation, read.operation]
            who = read.operation.who
            anomalies: list[tuple[str, str, list[RecordedOperation]]] = []
            if nil_accounts := [account for account, balance in read.balances.items() if balance is None]:
                anomalies.append(
                    ("wrong accounts", f"{who} saw nil as the balance of account {nil_accounts[0]}", this_read)
                )
            elif differing := sorted(read.balances.keys() ^ usual_read.balances.keys()):
                saw, did = ("saw", "did not") if differing[0] in read.balances else ("did not see", "did")
                anomalies.append(
                    (
                        "wrong accounts",
                        f"{who} {saw} account {differing[0]}, but {usual_read.operation.who} {did}",
                        both,
                    )
                )

            saw_total = f"{who} saw {_shown(read.total)} in all accounts together, but"
            if self._total is not None:
                if _differ(read.total, self._total, read.slack):
                    anomalies.append(
                        ("wrong total", f"{saw_total} the total amount is {_shown(self._total)}", this_read)
                    )
            elif _differ(read.total, usual_read.total, read.slack + usual_read.slack):
                anomalies.append(
                    ("wrong total", f"{saw_total} {usual_read.operation.who} saw {_shown(usual_read.total)}", both)
                )

            debts = [(name, balance) for name, balance in read.balances.items() if balance and balance + read.slack < 0]
            if debts and not self._allows_negative:
                summary = f"{who} saw {_shown(debts[0][1])} in account {debts[0][0]}. If the bank allows that, add "
                anomalies.append(("negative balance", f"{summary}--allow-negative-balances", this_read))

            for name, summary, operations in anomalies:
                yield Finding(name, summary, events_of(*operations), wrong=read.operation)


def _read(history: History, operation: RecordedOperation) -> _Read:
    """Parse the balances that a read returned. In a list, the index is the account."""
    answer = operation.answer
    assert answer is not None
    value = [] if answer.value is None else answer.value
    raw_balances = (
        {str(index): balance for index, balance in enumerate(value)}
        if isinstance(value, list | tuple)
        else as_dict(value)
    )
    if raw_balances is None or not all(balance is None or _is_number(balance) for balance in raw_balances.values()):
        raise history.malformed(
            answer, f"{show(answer.value)} is neither a map from accounts to numbers nor a list of numbers"
        )

    balances = {account: None if balance is None else _amount(balance) for account, balance in raw_balances.items()}
    float_magnitude = sum(abs(Fraction(balance)) for balance in raw_balances.values() if type(balance) is float)
    total = sum(balance or 0 for balance in balances.values())
    # Only floats may have been rounded. Without any, the slack stays the integer 0.
    slack = float_magnitude and float_magnitude * _ROUNDING
    return _Read(operation, balances, total, slack)


def _differ(amount: Amount, other: Amount, slack: Amount) -> bool:
    return not other - slack <= amount <= other + slack


def _is_number(value: Any) -> bool:
    return type(value) is int or (type(value) in (float, str) and _NUMBER.fullmatch(str(value)) is not None)


def _amount(value: float | str) -> Amount:
    """Return a balance as an exact number, without EDN's marks: "1.5M" becomes 3/2."""
    return value if type(value) is int else Fraction(str(value).strip("#MN"))


def _shown(amount: Amount) -> str:
    return str(amount.numerator if amount.denominator == 1 else float(amount))
