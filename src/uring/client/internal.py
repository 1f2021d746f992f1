"""The client's interface for ``uring.integrations`` and ``uring.cli``.  It is not a public API.

Those packages import only the public client modules and this one, and use no private attribute of a
client object.  The functions accept the objects of both the blocking and the asynchronous clients.
The other names are imported on first use, so that a command loads only the modules that it needs.
"""

# ruff: noqa: F401

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

from uring.client.wrappers import core_of

if TYPE_CHECKING:
    from uring.client import endpoint_override, local_cluster
    from uring.client.argument_checks import (
        TTL_SECONDS,
        TTL_SECONDS_MAX,
        TTL_SECONDS_MIN,
        check_flag,
        check_number,
        check_text,
        check_timeout,
        check_ttl,
    )
    from uring.client.assignments.assignments import check_item_name, encode_item
    from uring.client.base import BaseClient
    from uring.client.configuration import (
        TESTING_VARIABLE,
        UNREAD,
        Configuration,
        configure,
        has_token_variable,
        patient_limits,
        read_token,
        token_in_environment,
    )
    from uring.client.context import Context, LoopState, process_name
    from uring.client.data_types import UNTYPED, DataType
    from uring.client.errors import (
        RETRY_SECONDS,
        InvalidType,
        InvalidValue,
        error_from,
        is_transient,
    )
    from uring.client.health import worker_health
    from uring.client.job_summary import omissions, read_summary, recent_names
    from uring.client.jobs import time_travel
    from uring.client.jobs.background import BackgroundWorker
    from uring.client.jobs.backoff import DELAY_SECONDS_MAX, Backoff
    from uring.client.jobs.clock import JobClock
    from uring.client.jobs.error_text import describe_error
    from uring.client.jobs.lifecycle import Service, Waiter
    from uring.client.jobs.results import RolledBack
    from uring.client.jobs.retry_options import Options
    from uring.client.jobs.run import Executing, GiveUpCall, Phase, calling_run
    from uring.client.jobs.schedules.claim_order import digest
    from uring.client.jobs.schedules.external import ExternalSchedules, Stored
    from uring.client.jobs.time_arguments import check_zone, now_ms
    from uring.client.jobs.time_travel import inline_workers, job_time
    from uring.client.jobs.timers.changes import Changed, TimerChange, TimerRetry, change_timers
    from uring.client.jobs.timers.filters import KeyFilter, make_filter
    from uring.client.jobs.timers.history import store_keep
    from uring.client.jobs.timers.history_cleanup import delete_history
    from uring.client.jobs.timers.key_removal import remove_keys
    from uring.client.jobs.timers.limits import CONCURRENCY_MAX, Limits
    from uring.client.jobs.timers.none_key import ANY_KEY, warn_of_none_key
    from uring.client.jobs.timers.pausing import store_pause
    from uring.client.jobs.timers.records import UNLESS_WAITING, Replace, as_timer, check_replace
    from uring.client.jobs.timers.store import ClientStore
    from uring.client.jobs.timers.timers import prepare_change, prepare_changes
    from uring.client.jobs.tracing import (
        Attempt,
        Attributes,
        Headers,
        SpanOutcome,
        Spans,
        Tracer,
        Tracers,
        current_trace,
        without_root_spans,
    )
    from uring.client.key_calls import KeyCalls
    from uring.client.local_cluster import Access, LocalCluster, announced, lock_ports, running
    from uring.client.locks.queue import check_name
    from uring.client.named_rings.channel import Channel
    from uring.client.named_rings.folders.storage import FolderStorage
    from uring.client.named_rings.options import check_worker_options
    from uring.client.named_rings.storage import binder_of, check_storage
    from uring.client.partitions import operator_actions, partition_count
    from uring.client.problems import Problem
    from uring.client.routers import links
    from uring.client.routers.calls import RouterCalls, list_routers
    from uring.client.routers.endings import POLL_SECONDS
    from uring.client.routers.failures import log_failure
    from uring.client.routers.live_key import LiveKey
    from uring.client.routers.options import check_forwarding_port, check_key_options
    from uring.client.routers.owners import Owners, Peer
    from uring.client.routers.pools import Pool, Pools
    from uring.client.routers.recorded_owners import RecordedOwners
    from uring.client.routers.refusal import UNREACHABLE, Refusal
    from uring.client.routers.ring_owners import RingOwners
    from uring.client.routers.uses import Use, UseKind
    from uring.client.sync.facade import JobResult, present
    from uring.client.sync.generated import AnyTimerRun
    from uring.client.transactions import holds
    from uring.client.transport import json_text
    from uring.client.transport.requests import authorization
    from uring.client.transport.websocket_frames import NoWebSocket, WebSocket, frame
    from uring.client.values import Data, Value, key_bytes, key_from_json, key_to_json, to_json
    from uring.client.witness.program import (
        interpreter_arguments,
        is_from_terminal,
        open_pidfd,
        signal_pidfd,
    )

_MODULES = {
    "": ("endpoint_override", "local_cluster"),
    "argument_checks": (
        *("TTL_SECONDS", "TTL_SECONDS_MAX", "TTL_SECONDS_MIN", "check_flag"),
        *("check_number", "check_text", "check_timeout", "check_ttl"),
    ),
    "assignments.assignments": ("check_item_name", "encode_item"),
    "base": ("BaseClient",),
    "configuration": (
        *("Configuration", "TESTING_VARIABLE", "UNREAD", "configure"),
        *("has_token_variable", "patient_limits", "read_token", "token_in_environment"),
    ),
    "context": ("Context", "LoopState", "process_name"),
    "data_types": ("DataType", "UNTYPED"),
    "errors": ("InvalidType", "InvalidValue", "RETRY_SECONDS", "error_from", "is_transient"),
    "health": ("worker_health",),
    "job_summary": ("omissions", "read_summary", "recent_names"),
    "jobs": ("time_travel",),
    "jobs.background": ("BackgroundWorker",),
    "jobs.backoff": ("Backoff", "DELAY_SECONDS_MAX"),
    "jobs.clock": ("JobClock",),
    "jobs.error_text": ("describe_error",),
    "jobs.lifecycle": ("Service", "Waiter"),
    "jobs.results": ("RolledBack",),
    "jobs.retry_options": ("Options",),
    "jobs.run": ("Executing", "GiveUpCall", "Phase", "calling_run"),
    "jobs.schedules.claim_order": ("digest",),
    "jobs.schedules.external": ("ExternalSchedules", "Stored"),
    "jobs.time_arguments": ("check_zone", "now_ms"),
    "jobs.time_travel": ("inline_workers", "job_time"),
    "jobs.timers.changes": ("Changed", "TimerChange", "TimerRetry", "change_timers"),
    "jobs.timers.filters": ("KeyFilter", "make_filter"),
    "jobs.timers.history": ("store_keep",),
    "jobs.timers.history_cleanup": ("delete_history",),
    "jobs.timers.key_removal": ("remove_keys",),
    "jobs.timers.limits": ("CONCURRENCY_MAX", "Limits"),
    "jobs.timers.none_key": ("ANY_KEY", "warn_of_none_key"),
    "jobs.timers.pausing": ("store_pause",),
    "jobs.timers.records": ("Replace", "UNLESS_WAITING", "as_timer", "check_replace"),
    "jobs.timers.store": ("ClientStore",),
    "jobs.timers.timers": ("prepare_change", "prepare_changes"),
    "jobs.tracing": (
        *("Attempt", "Attributes", "Headers", "SpanOutcome"),
        *("Spans", "Tracer", "Tracers", "current_trace"),
        *("without_root_spans",),
    ),
    "key_calls": ("KeyCalls",),
    "local_cluster": ("Access", "LocalCluster", "announced", "lock_ports", "running"),
    "locks.queue": ("check_name",),
    "named_rings.channel": ("Channel",),
    "named_rings.folders.storage": ("FolderStorage",),
    "named_rings.options": ("check_worker_options",),
    "named_rings.storage": ("binder_of", "check_storage"),
    "partitions": ("operator_actions", "partition_count"),
    "problems": ("Problem",),
    "routers": ("links",),
    "routers.endings": ("POLL_SECONDS",),
    "routers.failures": ("log_failure",),
    "routers.live_key": ("LiveKey",),
    "routers.options": ("check_forwarding_port", "check_key_options"),
    "routers.owners": ("Owners", "Peer"),
    "routers.pools": ("Pool", "Pools"),
    "routers.recorded_owners": ("RecordedOwners",),
    "routers.refusal": ("Refusal", "UNREACHABLE"),
    "routers.ring_owners": ("RingOwners",),
    "routers.uses": ("Use", "UseKind"),
    "routers.calls": ("RouterCalls", "list_routers"),
    "sync.facade": ("JobResult", "present"),
    "sync.generated": ("AnyTimerRun",),
    "transactions": ("holds",),
    "transport": ("json_text",),
    "transport.requests": ("authorization",),
    "transport.websocket_frames": ("NoWebSocket", "WebSocket", "frame"),
    "values": ("Data", "Value", "key_bytes", "key_from_json", "key_to_json", "to_json"),
    "witness.program": ("interpreter_arguments", "is_from_terminal", "open_pidfd", "signal_pidfd"),
}

if not TYPE_CHECKING:  # with __getattr__, a type checker would accept misspelt names

    def __getattr__(name: str) -> object:
        for module, names in _MODULES.items():
            if name in names:
                # Unlike import_module, __import__ also loads a name that is a submodule.
                source = __import__(f"uring.client.{module}".rstrip("."), fromlist=[name])
                return getattr(source, name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def client_with(context: Context, kind: type[Any]) -> Any:
    """Create a blocking client of the class ``kind`` from a ready-made context."""
    client = object.__new__(kind)
    client._attach(context)
    return client


def set_limits(client: Any, configuration: Configuration) -> None:
    """Make ``client`` use the timeouts of a configuration that was read after its creation."""
    client._core._context.timeout = configuration.timeout
    client._core._limits = configuration.limits


def nested_settings(
    context: Context, outer_prefix: Callable[[], str], prefix: str, decode: Callable[[Any], Any]
) -> Any:
    """Return lazy live settings for ``outer_prefix() + prefix``, computed when they connect."""
    from uring.client.live_settings import Settings

    settings = Settings(context, prefix, decode, lazy=True)
    settings._outer_prefix = outer_prefix
    return settings


def context_of(owner: Any) -> Context:
    """Return the context of a client, or of an object that a client has created."""
    return core_of(owner)._context


def requester_of(client: Any) -> Any:
    """Return the coroutine function with which ``client`` sends a REST request."""
    return core_of(client)._do


def tries_of(calls: KeyCalls, subject: str) -> Iterator[KeyCalls]:
    """Yield the calls for each attempt of a compare-and-swap loop, within one timeout."""
    return calls._tries(subject)


def data_type_of(timers_or_items: Any) -> DataType:
    return core_of(timers_or_items)._data_type


def keep_of(timers: Any) -> int | None:
    """Return the timer set's ``keep`` option in milliseconds."""
    return core_of(timers)._keep


async def cancel_page(timers: Any, *arguments: Any) -> tuple[int, str | None]:
    """Cancel or count one page of timers; see ``Timers._cancel_page`` for the arguments."""
    return await core_of(timers)._cancel_page(*arguments)


def execution_of(run: Any) -> Executing | None:
    """Return the state of the run's current attempt, or None if no worker executes it."""
    return core_of(run)._execution


def is_running(service: Any) -> bool:
    """Return whether the worker of a schedule or set has started, and has not stopped."""
    core = core_of(service)
    return core._is_running or (core._companion is not None and core._companion._is_running)


def limit_shutdown(service: Any, seconds: float | None) -> None:
    """Lower the ``shutdown_timeout`` of a worker that has started."""
    core_of(service)._limit_shutdown(seconds)


def add_give_up_callback(timers: Any, callback: Callable[..., Any]) -> None:
    """Give a running worker an ``on_give_up`` callback, unless it has one.  This is thread-safe."""
    core = core_of(timers)
    core._in_loop(lambda: core._add_callback(callback))


def give_up_call_of(run: Any) -> GiveUpCall | None:
    """Return the call of ``on_give_up`` to which ``run`` is passed, or None for a job's run."""
    return core_of(run)._give_up_call


async def serve_items(items: Any, work: Callable[[Any], Any], **options: Any) -> None:
    """Like ``Assignments.run``, but leave the handling of signals to the caller."""
    await core_of(items)._serve(work, **options)
