"""Translates uring's commands and queries to etcd requests, and etcd's responses to results.

A "name" is a key as uring stores it: its first byte selects the client or the system namespace.  A
"key" is the corresponding key in etcd.
"""

from collections.abc import Sequence

from attrs import frozen

from uring.core.etcd_protocol import messages as m
from uring.core.etcd_protocol.encoding import Fields
from uring.core.etcd_protocol.messages import signed, unsigned
from uring.core.keyspace import commands
from uring.core.keyspace.commands import KEEP_LEASE, Op, OpResult, Range, Txn
from uring.core.keyspace.records import CLIENT, SYSTEM, KeyValue, make_record

_SPACES = {CLIENT: b"kv/", b"l": b"kv0", SYSTEM: b"system/", b"t": b"system0"}
"""Maps the first byte of a uring name to its key prefix in etcd.

A range over a whole namespace ends at the next higher byte: "l" for CLIENT, and "t" for SYSTEM.
Those bytes map to the end of the etcd prefix ("0" is the byte after "/").
"""
_RESULTS = {"=": "EQUAL", "!=": "NOT_EQUAL", "<": "LESS", ">": "GREATER"}
_OPERANDS = {
    "version": "version",
    "create": "create_revision",
    "mod": "mod_revision",
    "value": "value",
    "lease": "lease",
}


@frozen
class Translation:
    prefix: bytes
    """The prefix of all of uring's keys in etcd."""

    # -- names -----------------------------------------------------------------------------------

    def key(self, name: bytes) -> bytes:
        """Return the etcd key for a uring name, or for the end of a range of names."""
        return self.prefix + _SPACES[name[:1]] + name[1:] if name else b""

    def name(self, key: bytes) -> bytes:
        """Return the uring name for an etcd key.  This is the inverse of :meth:`key`."""
        space, _, rest = key[len(self.prefix) :].partition(b"/")
        return (CLIENT if space == b"kv" else SYSTEM) + rest

    def owns(self, key: bytes) -> bool:
        """Return whether an etcd key is in one of uring's namespaces.

        Checking only ``self.prefix`` is not enough, because another program may use a longer prefix
        that starts with uring's.
        """
        return key.startswith((self.key(CLIENT), self.key(SYSTEM)))

    def item(self, kv: m.KeyValue) -> KeyValue:
        record = make_record(
            kv.create_revision, kv.mod_revision, kv.version, kv.value, unsigned(kv.lease)
        )
        return KeyValue(self.name(kv.key), record)

    # -- requests --------------------------------------------------------------------------------

    def compare(self, compare: commands.Compare) -> Fields:
        operand = compare.operand
        if compare.target == "lease" and isinstance(operand, int):
            operand = signed(operand)
        return {
            "result": _RESULTS[compare.operator],
            "target": compare.target.upper(),
            "key": self.key(compare.key),
            "range_end": self.key(compare.end),
            _OPERANDS[compare.target]: operand,
        }

    def txn(self, txn: Txn, is_stale: bool = False) -> Fields:
        return {
            "compare": [*map(self.compare, txn.compares)],
            "success": [self.op(op, is_stale) for op in txn.then],
            "failure": [self.op(op, is_stale) for op in txn.otherwise],
        }

    def op(self, op: Op, is_stale: bool = False) -> Fields:
        if isinstance(op, Txn):
            return {"request_txn": self.txn(op, is_stale)}
        key = self.key(op.key)
        if isinstance(op, Range):
            return {"request_range": self.range(op, is_stale)}
        if isinstance(op, commands.DeleteRange):
            delete = {"key": key, "range_end": self.key(op.end), "prev_kv": True}
            return {"request_delete_range": delete}
        put = {
            "key": key,
            "value": op.value,
            "lease": 0 if op.lease == KEEP_LEASE else signed(op.lease),
            "prev_kv": True,
            "ignore_value": op.value is None,
            "ignore_lease": op.lease == KEEP_LEASE,
        }
        return {"request_put": put}

    def range(self, query: Range, is_stale: bool = False) -> m.RangeRequest:
        is_sorted = query.sort or query.descending
        return m.RangeRequest(
            key=self.key(query.key),
            range_end=self.key(query.end),
            limit=query.limit,
            revision=query.revision,
            sort_order=("DESCEND" if query.descending else "ASCEND") if is_sorted else "NONE",
            sort_target=(query.sort or "key").upper(),
            serializable=is_stale,
            keys_only=query.keys_only,
            count_only=query.count_only,
            min_create_revision=query.create[0],
            max_create_revision=query.create[1],
            min_mod_revision=query.mod[0],
            max_mod_revision=query.mod[1],
        )

    # -- responses -------------------------------------------------------------------------------

    def results(
        self, ops: Sequence[Op], responses: Sequence[m.ResponseOp], revision: int
    ) -> tuple[OpResult, ...]:
        """Return the results of ``ops``, which were all executed at ``revision``.

        Any extra responses belong to operations that the engine appended, and are ignored.
        """
        pairs = zip(ops, responses[: len(ops)], strict=True)
        return tuple(self._result(op, response, revision) for op, response in pairs)

    def txn_result(self, txn: Txn, response: m.TxnResponse, revision: int) -> commands.TxnResult:
        ops = txn.then if response.succeeded else txn.otherwise
        results = self.results(ops, response.responses, revision)
        return commands.TxnResult(revision, response.succeeded, results)

    def _result(self, op: Op, response: m.ResponseOp, revision: int) -> OpResult:
        if isinstance(op, Txn):
            return self.txn_result(op, response.response_txn, revision)
        if isinstance(op, commands.Put):
            put = response.response_put
            previous = self.item(put.prev_kv) if put.HasField("prev_kv") else None
            return commands.PutResult(revision, previous)
        if isinstance(op, commands.DeleteRange):
            deleted = response.response_delete_range
            return commands.DeleteResult(revision, tuple(map(self.item, deleted.prev_kvs)))
        return self.range_result(op, response.response_range, revision)

    def range_result(
        self, op: Range, found: m.RangeResponse, revision: int
    ) -> commands.RangeResult:
        items = tuple(map(self.item, found.kvs))
        count = found.count if op.count_all or op.count_only else len(items)
        return commands.RangeResult(revision, items, count, found.more)
