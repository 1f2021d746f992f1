"""Limits of the product that no simulated cluster would reach, made small enough to be reached."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from random import Random
from types import ModuleType
from unittest.mock import patch

from tests.long.sim import stores
from uring.core.keyspace import batch_deduplication, idempotency, old_revisions, state_machine
from uring.core.keyspace import history as records
from uring.core.keyspace.work_budget import Budget
from uring.core.mring import handoffs
from uring.core.watch import hub, large_batches, recent_changes
from uring.raft_node import applier, outgoing_messages, snapshot_transfer
from uring.raft_node.maintenance import lease_expiry
from uring.raft_node.maintenance import log_compaction as compaction
from uring.raft_node.requests import command_batches, queries
from uring.raft_node.store import database, held_log, state, value_log
from uring.request_handlers.encoding import watch_events
from uring.request_handlers.timers import actions

SHARE = 0.3
"""The share of clusters in which one limit is small."""
LIMITS: tuple[tuple[str, tuple[ModuleType, ...], tuple[object, ...]], ...] = (
    ("WINDOW", (batch_deduplication, command_batches), (1, 2, 5)),
    ("BATCH_COMMANDS_MAX", (command_batches,), (1, 2)),
    ("CHUNK_BYTES", (snapshot_transfer,), (1, 300)),
    ("READ_EACH_TICK", (lease_expiry,), (1, 2)),
    ("EXPIRE_EACH_TICK", (lease_expiry,), (1,)),
    ("_CHUNK", (database,), (1, 7)),
    ("STORED_BYTES", (compaction, state), (1, 500)),
    ("HELD_BYTES", (compaction,), (20_000,)),
    ("HELD_DIVISOR", (compaction,), (1, 0.01)),
    ("BLOCK_BYTES", (held_log,), (1, 500)),
    ("FILE_BYTES", (held_log,), (1, 1000)),
    ("DELETED_AT_ONCE", (state,), (1, 3)),
    ("FILE_BYTES", (value_log,), (1, 1000)),
    ("UNFLUSHED_BYTES", (value_log,), (1000, 20_000)),
    ("WINDOW_BYTES", (stores,), (1, 2000)),
    ("TAIL_BYTES", (recent_changes,), (1, 1000)),
    ("RECORD_BYTES", (records,), (1,)),
    ("PIECE_BYTES", (recent_changes, hub), (1, 500)),
    ("PAGE_BYTES", (watch_events,), (1, 500)),
    ("PAGE_MAX", (watch_events,), (1, 2)),
    ("MOVED_MAX", (handoffs,), (0, 3)),
    ("WRITE_BYTES", (value_log,), (1, 500)),
    (
        "BATCH_SECONDS",
        (outgoing_messages,),
        (0.2,),
    ),  # the simulated clients are slow, so this is larger
    ("REPLAY_STEPS", (compaction,), (50, 500)),
    ("RESTED_STEPS", (compaction,), (30, 300)),
    ("VISITED_EACH_TICK", (lease_expiry,), (2,)),
    ("SMALL_BUDGET", (queries,), (Budget(0, 0), Budget(2, 1000))),
    ("ENTRY_BYTES", (state_machine,), (1, 200)),
    ("ENTRY_KEYS", (state_machine,), (1, 3)),
    ("ONCE_SMALL_BYTES", (idempotency,), (20,)),
    ("SLICE_STEPS", (applier,), (1, 5)),
    ("KEYS_EACH_TICK", (lease_expiry,), (1,)),
    ("TURN_BYTES", (queries,), (1, 100)),
    ("LIVE_EVENTS", (hub,), (0,)),
    ("SMALL_BATCH", (hub,), (1,)),
    ("SEEK_KEYS", (database,), (1,)),
    ("HEAVY_STEPS", (applier,), (1, 15)),
    ("BLOCK_BYTES", (records,), (1, 500)),
    ("VERSIONS_MAX", (old_revisions,), (0,)),
)
"""A limit, the modules that have it, and its small values."""


@contextmanager
def small_limits(random: Random, remembered_calls: int) -> Iterator[None]:
    """Let some limits be small while this lasts; 0 leaves ``remembered_calls`` as it is."""
    with ExitStack() as stack:
        if remembered_calls:
            stack.enter_context(patch.object(idempotency, "ONCE_KEPT_MAX", remembered_calls))
        for name, modules, values in LIMITS:
            if random.random() < SHARE:
                value = random.choice(values)
                for module in modules:
                    stack.enter_context(patch.object(module, name, value))
        if random.random() < 2 * SHARE:  # leases end in parts only if both are small
            sizes = {"DELETED_BYTES_MAX": 1000, "LEASE_PART_BYTES": random.choice((1, 1500))}
            stack.enter_context(patch.multiple(state_machine, **sizes))
        if random.random() < SHARE:
            sizes = {"LARGE_BYTES": 0, "PART_BYTES": random.choice((1, 4000))}
            stack.enter_context(patch.multiple(large_batches, **sizes))
        stack.enter_context(patch.object(actions, "PAGE_TIMERS_MAX", 2))
        yield
