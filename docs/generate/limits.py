"""The limits that ``--limit`` sets, and the fixed ones."""

import ast
import inspect
from itertools import pairwise

from docs.generate.markdown import number, prose, require_described, size, table
from uring.api.etcd.ranges import RESPONSE_BYTES_MAX, SMALL_BYTES
from uring.api.http.connection import ABORT_SECONDS
from uring.api.schema import holders
from uring.api.schema import timers as timer_views
from uring.api.schema.arguments import PAGE_BYTES, PAGE_MAX
from uring.api.schema.sets import SETS_MAX
from uring.api.websocket.subscriptions import PROGRESS_SECONDS_MAX
from uring.auth import tokens
from uring.cli import json_input
from uring.cli.import_export import importer
from uring.client.arguments import DATA_BYTES_MAX
from uring.client.assignments.runner import TASKS_MAX, THREADS_MAX
from uring.client.jobs.timers.timers import CONCURRENCY_MAX
from uring.etcd_protocol.http2_frames import HEADER_BYTES_MAX
from uring.inputs.toml_file import TOML_BYTES_MAX
from uring.keyspace import limits as keyspace
from uring.node.monitoring.timeline import EVENTS_MAX
from uring.peers.hello import HELLO_BYTES_MAX
from uring.recipes import assignments, partitions, timers
from uring.recipes.schedules.keys import HISTORY_LENGTH
from uring.ring import model as ring
from uring.ring import plans, transfers
from uring.server.limit_options import GROUPS, AllLimits
from uring.server.log_observers import WARNINGS_MAX
from uring.watch import hub


def _seconds(value: float) -> str:
    return f"{value:g} s"


_FIXED = {
    "Keys and leases": {
        "a key": size(keyspace.KEY_BYTES_MAX),
        "a value": size(keyspace.VALUE_BYTES_MAX),
        f"a value before cluster version {keyspace.LARGER_VALUES_VERSION}": size(
            keyspace.EARLIER_VALUE_BYTES_MAX
        ),
        "a page of keys": f"{number(PAGE_MAX)} keys, or {size(PAGE_BYTES)}",
        "leases": number(keyspace.LEASES_MAX),
        "the time to live of a lease": f"{_seconds(keyspace.LEASE_TTL_MS_MIN / 1000)} to "
        f"{keyspace.LEASE_TTL_MS_MAX // 86_400_000} days",
        "the keys of a lease": number(keyspace.LEASE_KEYS_MAX),
    },
    "Transactions": {
        "the comparisons, and the operations of each branch": number(keyspace.TXN_OPERATIONS_MAX),
        "levels of nested transactions": number(keyspace.TXN_DEPTH_MAX),
        "comparisons and operations at all levels": number(keyspace.TXN_PARTS_MAX),
        "a request that changes keys: its size in the log": size(keyspace.COMMAND_BYTES_MAX),
        "its puts and deletes": number(keyspace.TXN_CHANGES_MAX),
        "the keys that it visits in ranges": number(keyspace.TXN_KEYS_MAX),
        "the keys that it deletes": number(keyspace.DELETED_KEYS_MAX),
        "the data that it deletes or replaces": size(keyspace.DELETED_BYTES_MAX),
        "the other data that it reads": size(keyspace.RANGE_BYTES_MAX),
        "a request that only reads: its result": size(keyspace.RANGE_BYTES_MAX),
        "the result of etcd's call Range, if it neither sorts nor filters": size(
            RESPONSE_BYTES_MAX
        ),
        "a call Range that need not wait for the earlier ones of its connection": size(SMALL_BYTES),
        "the data that several ranges visit; a single one can count any number of keys": (
            f"{number(keyspace.QUERY_KEYS_MAX)} keys, or {size(keyspace.QUERY_BYTES_MAX)}"
        ),
    },
    "Idempotency keys": {
        "an idempotency key": size(keyspace.ONCE_KEY_BYTES_MAX),
        "the requests that the cluster remembers": number(keyspace.ONCE_KEPT_MAX),
        "a response that is kept as long as its request": size(keyspace.ONCE_SMALL_BYTES),
        "a larger response that is kept": size(keyspace.ONCE_RESULT_BYTES_MAX),
        "all such larger responses": size(keyspace.ONCE_KEPT_BYTES_MAX),
    },
    "Connections and watches": {
        "the headers of a request": size(HEADER_BYTES_MAX),
        "the time for a client to close a connection that the node ends": _seconds(ABORT_SECONDS),
        "the time for a node to reach the first revision of a watch": _seconds(hub.WAIT_SECONDS),
        "the time in which the client of a watch must read something": _seconds(hub.STALL_SECONDS),
        "the time for a client to read the snapshot of a watch": _seconds(hub.SNAPSHOT_SECONDS),
        "the interval `progress` of a watch": _seconds(PROGRESS_SECONDS_MAX),
        "the hello between nodes": size(HELLO_BYTES_MAX),
    },
    "Recipes": {
        "partitions with one name": number(partitions.COUNT_MAX),
        "the weight of a worker": number(partitions.WEIGHT_MAX),
        "the partitions of a set of items": number(assignments.COUNT_MAX),
        "the name of an item": size(assignments.NAME_BYTES_MAX),
        "the name of a set of items": size(assignments.SET_NAME_BYTES_MAX),
        "the default `max_items` of a blocking worker": number(THREADS_MAX),
        "the default `max_items` in asyncio and Twisted": number(TASKS_MAX),
        "the attempts in the history of a schedule": number(HISTORY_LENGTH),
        "the data of a timer or an item, as JSON": size(DATA_BYTES_MAX),
        "the name of a timer": size(timers.NAME_BYTES_MAX),
        "the name of a set of timers": size(timers.SET_NAME_BYTES_MAX),
        "the `concurrency` of a worker of timers": number(CONCURRENCY_MAX),
        "the vnodes of the ring": number(ring.SIZE_MAX),
        "the nodes of the ring": number(ring.NODES_MAX),
        "the replicas of a vnode": number(plans.REPLICAS_MAX),
        "the weight of a node of the ring": number(plans.WEIGHT_MAX),
        "the name of a node of the ring": size(plans.NAME_BYTES_MAX),
        "`per_node` and `in_all` of hand-offs": number(transfers.LIMIT_MAX),
    },
    "Tokens and reports": {
        "access tokens": number(tokens.TOKENS_MAX),
        "the prefixes of a token": number(tokens.PREFIXES_MAX),
        "the name of a token": size(tokens.NAME_BYTES_MAX),
        "the leases that a page of `GET /lease` or `GET /locks` covers": number(
            keyspace.LEASES_SHOWN
        ),
        "the keys of a lease that these pages examine": number(keyspace.LEASE_KEYS_SHOWN),
        "the part of a lock's value that they show": size(holders.LOCK_VALUE_BYTES),
        "the sets in `GET /timers` and `GET /assignments`": number(SETS_MAX),
        "the failed timers of a set that it examines": number(timer_views.EXAMINED_MAX),
        "the events in `GET /cluster/timeline`": number(EVENTS_MAX),
        "the entries in `GET /warnings`": number(WARNINGS_MAX),
    },
    "Files": {
        "a TOML file": size(TOML_BYTES_MAX),
        "a transaction or a plan of the ring; the cluster accepts less": size(
            json_input.DOCUMENT_BYTES_MAX
        ),
        "the keys of an import that share one lease": number(importer.GROUP_RECORDS_MAX),
        "one object of an import; the file can have any size": size(
            json_input.OBJECT_CHARACTERS_MAX
        ),
    },
}


def fixed() -> str:
    """The rules of the state machine must be complete; other modules also have internal limits."""
    rules = {name for name in vars(keyspace) if name.endswith(("_MAX", "_MIN"))}
    source = inspect.getsource(inspect.getmodule(fixed))
    used = {name for name in rules if f"keyspace.{name}" in source}
    require_described(rules, used, "docs/generate/limits.py")
    return "\n\n".join(
        f"### {title}\n\n{table(('subject', 'limit'), rows.items())}"
        for title, rows in _FIXED.items()
    )


def adjustable() -> str:
    meanings = {
        prefix + name: text
        for prefix, group in GROUPS.items()
        for name, text in _docstrings_of_fields(group).items()
    }
    defaults = AllLimits().listed()
    require_described(defaults, meanings, "the docstring below its field")
    formats = {"bytes": size, "seconds": _seconds}
    rows = [
        (f"`{name}`", formats.get(name.rpartition("_")[2], number)(value), prose(meanings[name]))
        for name, value in defaults.items()
    ]
    return table(("name", "default", "meaning"), rows)


def _docstrings_of_fields(kind: type) -> dict[str, str]:
    body = ast.parse(inspect.getsource(kind)).body[0].body
    return {
        field.target.id: after.value.value
        for field, after in pairwise(body)
        if isinstance(field, ast.AnnAssign) and isinstance(after, ast.Expr)
    }
