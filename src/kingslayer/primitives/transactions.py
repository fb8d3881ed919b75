"""The primitive `transactions`: reads and writes of several keys at one moment."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Transactions
from kingslayer.primitives.built_in import BuiltIn, ClientCode
from kingslayer.primitives.operation import Operation
from kingslayer.primitives.primitive import Trait
from kingslayer.promises.code import Code
from kingslayer.promises.data import OF_COLLECTIONS, OF_REGISTERS, OF_TRANSACTIONS, READS
from kingslayer.promises.row import Promise

ISOLATION: Final = Promise(
    name="transactions.isolation",
    sentence="Transactions are atomic, and keep their isolation level",
    situation="a transaction reads what another one has written",
    count=READS,
    broken_by=(
        *OF_TRANSACTIONS,
        *OF_REGISTERS,
        *OF_COLLECTIONS,
        "wrong total",
        "wrong accounts",
        "negative balance",
    ),
)

TRANSACTIONS: Final = BuiltIn(
    "transactions",
    {
        "transact": Operation("parts"),
    },
    protocol=Transactions,
    promises=(ISOLATION,),
    workloads={
        "txn-append": Code("kingslayer.workloads.data.transactions:TxnAppendWorkload"),
        "txn-register": Code("kingslayer.workloads.data.transactions:TxnRegisterWorkload"),
        "bank": Code("kingslayer.workloads.data.transactions:BankWorkload"),
    },
    client=ClientCode(
        first_calls=Code("kingslayer.clusters.systems.described.facet_calls:use_transactions"),
        trial=Code("kingslayer.harness.cluster.trial.facets:try_transactions"),
        changes=Code("kingslayer.harness.cluster.trial.changes:OF_TRANSACTIONS"),
    ),
    rank=2,
    traits=[Trait.VALUES],
)
