"""Converts the transactions that recipes build, in the clients' format, to the engine's."""

import msgspec

from uring.core.keyspace.commands import Txn
from uring.core.recipes.transactions import Transaction
from uring.request_handlers.kv import TxnBody


def as_command(txn: Transaction) -> Txn:
    body = {"compare": txn.compare, "then": txn.then, "else": txn.otherwise}
    return msgspec.convert(body, TxnBody).request()
