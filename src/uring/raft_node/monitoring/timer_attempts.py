"""Derives metrics about timer attempts from the key changes that this node applies.

A worker creates a claim key when it starts an attempt to run a timer, and deletes that key when the
attempt finishes.  This code runs for every key change and must be fast, so it looks only for claim
keys, and then inspects the adjacent changes.  It relies on the order of a worker's writes:

- At the start of an attempt, the timer's index entry is deleted directly before the claim key is
  created.
- At the end, the claim key is deleted first.  Changes to the ``slot``, ``ending`` and ``timer``
  keys follow in this order, but each of them may be absent.
"""

import re
from collections.abc import Sequence

from uring.core.engine.timer_activity import TimerActivities, TimerActivity
from uring.core.keyspace.changes import Change, Event
from uring.core.keyspace.records import CLIENT, KeyValue, unpack, value_start
from uring.core.recipes.jobs.keyed_timers import TIME_DIGITS
from uring.core.recipes.jobs.timer_endings import apparent_ending
from uring.core.recipes.jobs.timers import PREFIX, SET_NAME_BYTES_MAX, ClaimInfo, Record
from uring.core.recipes.stored_json import decoder

_PREFIX = CLIENT + PREFIX.encode()
_match_claim = re.compile(rb"(%b([^/]{1,%d})/)run/(.+)" % (_PREFIX, SET_NAME_BYTES_MAX), re.S).match
_decode_claim = decoder(ClaimInfo).decode
_decode_record = decoder(Record).decode
_RELEASE_CHANGES = 3
"""How many changes after the deletion of a claim key to search for the attempt's outcome."""


def count_attempts(activities: TimerActivities, events: Sequence[Event]) -> None:
    for place, claim in enumerate(events):
        if type(claim) is not Change or (claim.old and claim.new):
            continue
        if (match := _match_claim(claim.name)) is None:
            continue
        prefix, set_name, timer = match.groups()
        activity = activities.sets.get(set_name) or activities.add(set_name)
        if activity is None:
            continue
        if claim.new:
            _count_start(activity, claim, events[place - 1], timer)
            continue
        ending = _ending(claim, events[place + 1 : place + 1 + _RELEASE_CHANGES], prefix, timer)
        if ending == "succeeded":
            activity.succeeded += 1
        elif ending == "failed":
            activity.failed += 1


def _count_start(activity: TimerActivity, claim: Change, entry: Event, timer: bytes) -> None:
    if type(entry) is not Change or entry.new or entry.revision != claim.revision:
        # A worker that starts an attempt deletes the timer's index entry just before it creates the
        # claim key.  That deletion is missing here, so this is no attempt.  The claim key may have
        # been copied from another cluster, for example.
        return
    end = -len(timer) - 1  # The keys of all timer indexes end with /TIME/NAME.
    try:
        started = _decode_claim(claim.new[value_start(claim.new) :]).started
        delay = (started - int(entry.name[end - TIME_DIGITS : end])) / 1000
    # Ignore a value that cannot be parsed: any client can write to a timer's keys.
    except ValueError, OverflowError, RecursionError:
        return
    if delay < 0:
        delay = 0
    activity.delays.observe(delay)
    if delay > activity.longest_delay:
        activity.longest_delay = delay


def _ending(claim: Change, following: Sequence[Event], prefix: bytes, timer: bytes) -> str:
    record_name = prefix + b"timer/" + timer
    for change in following:
        if type(change) is not Change or change.revision != claim.revision:
            break
        if change.name == record_name:
            return _ending_in_record(claim, change) if change.new else "succeeded"
        if change.new and change.name == prefix + b"ending/" + timer:
            return KeyValue(change.name, change.new).value.decode(errors="replace")
    return "none"


def _ending_in_record(claim: Change, record: Change) -> str:
    if not record.old:
        return "none"
    claimed_at, _, _, info = unpack(claim.old)
    _, set_at, _, old = unpack(record.old)
    new = record.new[value_start(record.new) :]
    try:
        claimed_id = _decode_claim(info).id
        return apparent_ending(
            claimed_id, _decode_record(old), _decode_record(new), set_at > claimed_at
        )
    # Ignore a value that cannot be parsed: any client can write to a timer's keys.
    except ValueError, RecursionError:
        return "none"
