"""Random transactions, answered by uring's state machine and by a real etcd.

``python -m tests.core.keyspace.etcd --count 100000`` compares more of them than the tests do.
"""

import argparse
import json
import random
import sys
import tempfile
from base64 import b64decode, b64encode
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from tests.support.etcd import running_etcd
from tests.support.memory_state import MemoryState
from tests.support.waiting import WAIT_SECONDS
from uring.core.keyspace.commands import (
    KEEP_LEASE,
    Command,
    Compact,
    Compare,
    DeleteRange,
    DeleteResult,
    Grant,
    Lease,
    Op,
    OpResult,
    Put,
    PutResult,
    Range,
    RangeResult,
    Refused,
    Result,
    Revoke,
    Txn,
    TxnResult,
)
from uring.core.keyspace.entry_encoding import Proposal, encode
from uring.core.keyspace.records import CLIENT, KeyValue
from uring.core.keyspace.state_machine import StateMachine

KEYS = (b"a", b"b", b"b\xff", b"ba", b"c", b"\xff")
VALUES = (b"", b"1", b"2", b"\xff")
LEASES = (3, 4, 5)
ALL_END = b"l"
"""The end of the range of all keys of clients; etcd spells it as a zero byte."""


class Etcd:
    """etcd's JSON API."""

    def __init__(self, port: int) -> None:
        self._connection = HTTPConnection("127.0.0.1", port, timeout=WAIT_SECONDS)

    def ask(self, path: str, body: dict[str, Any]) -> dict[str, Any]:
        """Return the answer to one call."""
        self._connection.request("POST", f"/v3/{path}", json.dumps(body))
        answer: dict[str, Any] = json.loads(self._connection.getresponse().read())
        return answer


class Uring:
    """uring's state machine, with the state in memory."""

    def __init__(self) -> None:
        self.state, self.machine, self._count = MemoryState(), StateMachine(), 0

    def apply(self, command: Command) -> Result:
        """Apply one command as an entry of its own."""
        self._count += 1
        transaction = self.state.begin()
        data = encode(Proposal(1, 1, self._count, self._count, [command]))
        applied = self.machine.apply(transaction, self._count, data)
        transaction.commit()
        assert applied.results is not None
        return applied.results[0]


# -- random commands -------------------------------------------------------------------------------


def _range(random: random.Random, last: bytes = ALL_END) -> tuple[bytes, bytes]:
    key = CLIENT + random.choice(KEYS)
    if random.random() < 0.5:
        return key, b""
    return key, random.choice((last, CLIENT + random.choice(KEYS)))


def _delete(random: random.Random) -> DeleteRange:
    # If a range has no end, etcd does not see that a put in the same transaction overlaps it.
    return DeleteRange(*_range(random, CLIENT + b"\xff\xff"))


def _put(random: random.Random) -> Put:
    value = None if random.random() < 0.1 else random.choice(VALUES)
    lease = random.choice((0, 0, 0, 0, KEEP_LEASE, *LEASES))
    return Put(CLIENT + random.choice(KEYS), value, lease)


def random_range(random: random.Random) -> Range:
    bounds = [(0, 0), (0, 0), (0, 0), (random.randrange(2000), random.randrange(2000))]
    return Range(
        *_range(random),
        limit=random.choice((0, 0, 1, 2)),
        sort=random.choice(("", "", "key", "value", "version", "create", "mod")),
        descending=random.random() < 0.5,
        keys_only=random.random() < 0.2,
        count_only=random.random() < 0.2,
        count_all=True,
        create=random.choice(bounds),
        mod=random.choice(bounds),
    )


def _compare(random: random.Random, revision: int) -> Compare:
    target: Any = random.choice(("value", "version", "create", "mod", "lease"))
    number = {"version": random.randrange(4), "lease": random.choice((0, *LEASES))}
    operand = number.get(target, revision - random.randrange(9))
    key, end = _range(random)
    operator: Any = random.choice(("=", "!=", "<", ">"))
    return Compare(
        key, target, operator, random.choice(VALUES) if target == "value" else operand, end
    )


def _txn(random: random.Random, revision: int, depth: int = 1) -> Txn:
    def ops() -> tuple[Op, ...]:
        kinds: list[Any] = [_put, _put, _delete, random_range]
        if depth < 3:
            kinds.append(lambda random: _txn(random, revision, depth + 1))
        return tuple(random.choice(kinds)(random) for _ in range(random.randrange(4)))

    compares = tuple(_compare(random, revision) for _ in range(random.randrange(3)))
    return Txn(compares, ops(), ops())


def commands(seed: int, uring: Uring) -> Iterator[Command]:
    """Yield random commands; some of them depend on the present revision."""
    chance = random.Random(seed)
    while True:
        kind = chance.random()
        if kind < 0.05:
            yield Grant(3_000_000, chance.choice(LEASES))
        elif kind < 0.08:
            yield Revoke(chance.choice(LEASES))
        else:
            yield _txn(chance, uring.machine.revision(uring.state))


# -- the same in etcd's words ----------------------------------------------------------------------


def _text(data: bytes) -> str:
    return b64encode(data).decode()


def _bounds(op: Range | DeleteRange | Compare) -> dict[str, Any]:
    end = b"\0" if op.end == ALL_END else op.end[1:]
    return {"key": _text(op.key[1:]), **({"range_end": _text(end)} if op.end else {})}


_TARGETS = {
    "value": ("VALUE", "value"),
    "version": ("VERSION", "version"),
    "create": ("CREATE", "create_revision"),
    "mod": ("MOD", "mod_revision"),
    "lease": ("LEASE", "lease"),
}
_RESULTS = {"=": "EQUAL", "!=": "NOT_EQUAL", "<": "LESS", ">": "GREATER"}


def _compare_body(compare: Compare) -> dict[str, Any]:
    target, field = _TARGETS[compare.target]
    operand = compare.operand
    return {
        **_bounds(compare),
        "target": target,
        "result": _RESULTS[compare.operator],
        field: _text(operand) if isinstance(operand, bytes) else str(operand),
    }


def _op_body(op: Op) -> dict[str, Any]:
    if isinstance(op, Put):
        body: dict[str, Any] = {"key": _text(op.key[1:]), "prev_kv": True}
        body |= {"ignore_value": True} if op.value is None else {"value": _text(op.value)}
        keeps = op.lease == KEEP_LEASE
        return {"request_put": body | ({"ignore_lease": True} if keeps else {"lease": op.lease})}
    if isinstance(op, DeleteRange):
        return {"request_delete_range": {**_bounds(op), "prev_kv": True}}
    if isinstance(op, Txn):
        return {"request_txn": txn_body(op)}
    order = "NONE" if not op.sort else "DESCEND" if op.descending else "ASCEND"
    options = {
        "limit": op.limit,
        "sort_order": order,
        "sort_target": (op.sort or "key").upper(),
        "keys_only": op.keys_only,
        "count_only": op.count_only,
        "min_create_revision": op.create[0],
        "max_create_revision": op.create[1],
        "min_mod_revision": op.mod[0],
        "max_mod_revision": op.mod[1],
    }
    return {"request_range": {**_bounds(op), **options}}


def txn_body(txn: Txn) -> dict[str, Any]:
    """Return the body of a call of /v3/kv/txn."""
    return {
        "compare": list(map(_compare_body, txn.compares)),
        "success": list(map(_op_body, txn.then)),
        "failure": list(map(_op_body, txn.otherwise)),
    }


def _kv(kv: dict[str, Any]) -> KeyValue:
    def number(field: str) -> int:
        return int(kv.get(field, 0))

    lease = number("lease")
    head = number("create_revision") | (1 << 63 if lease else 0)
    record = head.to_bytes(8) + number("mod_revision").to_bytes(8) + number("version").to_bytes(4)
    record += lease.to_bytes(8) if lease else b""
    return KeyValue(CLIENT + b64decode(kv["key"]), record + b64decode(kv.get("value", "")))


def _op_result(answer: dict[str, Any]) -> OpResult:
    ((kind, body),) = answer.items()
    if kind == "response_put":
        previous = body.get("prev_kv")
        return PutResult(0, None if previous is None else _kv(previous))
    if kind == "response_delete_range":
        return DeleteResult(0, tuple(map(_kv, body.get("prev_kvs", ()))))
    if kind == "response_range":
        items = tuple(map(_kv, body.get("kvs", ())))
        return RangeResult(0, items, int(body.get("count", 0)), body.get("more", False))
    return _txn_result(body)


def _txn_result(answer: dict[str, Any]) -> TxnResult:
    results = tuple(map(_op_result, answer.get("responses", ())))
    revision = int(answer.get("header", {}).get("revision", 0))
    return TxnResult(revision, answer.get("succeeded", False), results)


def _without_revisions(result: OpResult) -> OpResult:
    """Return ``result`` as _op_result() does: etcd names the revision for the whole transaction."""
    if isinstance(result, PutResult):
        return PutResult(0, result.previous)
    if isinstance(result, DeleteResult):
        return DeleteResult(0, result.previous)
    if isinstance(result, RangeResult):
        return RangeResult(0, result.items, result.count, result.more)
    return TxnResult(0, result.succeeded, tuple(map(_without_revisions, result.results)))


def difference(uring: Uring, etcd: Etcd, command: Command) -> str:
    """Apply ``command`` in both; return how the results differ, or nothing."""
    ours = uring.apply(command)
    if isinstance(command, Grant):
        answer = etcd.ask("lease/grant", {"TTL": command.ttl_ms // 1000, "ID": command.id})
        same = ("error" in answer) == isinstance(ours, Refused)
    elif isinstance(command, Revoke):
        answer = etcd.ask("lease/revoke", {"ID": command.lease})
        same = ("error" not in answer) == (isinstance(ours, Lease) and ours.ttl_ms > 0)
    else:
        assert isinstance(command, Txn)
        answer = etcd.ask("kv/txn", txn_body(command))
        if "error" in answer or isinstance(ours, Refused):
            same = ("error" in answer) == isinstance(ours, Refused)
        else:
            assert isinstance(ours, TxnResult)
            plain = tuple(map(_without_revisions, ours.results))
            same = TxnResult(ours.revision, ours.succeeded, plain) == _txn_result(answer)
    return "" if same else f"{command}\nuring: {ours}\netcd: {answer}"


def old_difference(uring: Uring, etcd: Etcd, random: random.Random) -> str:
    """Read an old revision in both, sometimes after a compaction; see :func:`difference`."""
    newest = uring.machine.revision(uring.state)
    if random.random() < 0.02:
        # Revision 0 does not reach the state machine: the API answers it.
        compact = Compact(newest - random.randrange(-2, 300) or -1)
        ours = uring.apply(compact)
        answer = etcd.ask("kv/compaction", {"revision": compact.revision})
        if _refusal(answer) != getattr(ours, "code", ""):
            return f"{compact}\nuring: {ours}\netcd: {answer}"
    query = replace(random_range(random), revision=newest - random.randrange(-1, 300))
    if query.revision <= 0:
        return ""
    found = uring.machine.query(uring.state, query)
    body = _op_body(query)["request_range"] | {"revision": query.revision}
    answer = etcd.ask("kv/range", body)
    if isinstance(found, Refused):
        same = found.code == _refusal(answer)
    else:
        same = _without_revisions(found) == _op_result({"response_range": answer})
    return "" if same else f"{query}\nuring: {found}\netcd: {answer}"


def _refusal(answer: dict[str, Any]) -> str:
    """Return our code for an error of etcd, "" if there is none."""
    error = str(answer.get("error", ""))
    codes = {"compacted": "compacted", "future revision": "future_revision"}
    return next((code for words, code in codes.items() if words in error), error)


def compare(count: int, seed: int) -> str:
    """Compare ``count`` random commands; return the first difference, or nothing."""
    with (
        tempfile.TemporaryDirectory() as folder,
        running_etcd(Path(folder), 1, "--unsafe-no-fsync") as (member,),
    ):
        etcd, uring, chance = Etcd(member.port), Uring(), random.Random(seed)
        for place, command in zip(range(count), commands(seed, uring), strict=False):
            found = difference(uring, etcd, command) or old_difference(uring, etcd, chance)
            if found:
                return f"command {place} of seed {seed}: {found}"
    return ""


def main(words: list[str]) -> int:
    """Compare, print the result, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=100_000)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30))
    options = parser.parse_args(words)
    found = compare(options.count, options.seed)
    print(found or f"{options.count} commands of seed {options.seed} had the same results")
    return bool(found)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
