"""The primitive `transactions`: reads and writes of several keys at one moment."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Transactions
from kingslayer.primitives.built_in import BuiltIn
from kingslayer.primitives.operation import Operation
from kingslayer.promises import data

TRANSACTIONS: Final = BuiltIn(
    "transactions",
    {
        "transact": Operation("parts"),
    },
    protocol=Transactions,
    promises=(data.ISOLATION,),
    workloads=["txn-append", "txn-register", "bank"],
)
