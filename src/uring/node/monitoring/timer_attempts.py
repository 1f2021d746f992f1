"""Counts the attempts of timers, from the changes that this node applies.

This runs for every change, so it looks only for claims, and then at their neighbours.  A worker
deletes a timer's index entry right before it stores the claim.  In a release, the claim's deletion
is followed by that of its slot, by the ending and by the record, where these are changed.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from uring.engine.timer_activity import TimerActivities, TimerActivity
from uring.keyspace.changes import Change, Event
from uring.keyspace.records import CLIENT, KeyValue, value_start
from uring.recipes.keyed_timers import TIME_DIGITS
from uring.recipes.stored_json import decoder
from uring.recipes.timer_endings import apparent_ending
from uring.recipes.timers import PREFIX, SET_NAME_BYTES_MAX, ClaimInfo, Record

_PREFIX = CLIENT + PREFIX.encode()
_match_claim = re.compile(rb"(%b([^/]{1,%d})/)run/(.+)" % (_PREFIX, SET_NAME_BYTES_MAX), re.S).match
_decode_claim = decoder(ClaimInfo).decode
_RELEASE_CHANGES = 3
"""The record is at most so many changes after the claim."""


def count_attempts(activities: TimerActivities, events: Sequence[Event]) -> None:
    for place, claim in enumerate(events):
        match = _match_claim(claim.name)
        if match is None or type(claim) is not Change or (claim.old and claim.new):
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
        return  # the claim was copied from another cluster, for example
    end = -len(timer) - 1  # the entries of all indexes end with /TIME/NAME
    try:
        started = _decode_claim(claim.new[value_start(claim.new) :]).started
        delay = (started - int(entry.name[end - TIME_DIGITS : end])) / 1000
    except (ValueError, OverflowError, RecursionError):  # somebody has stored something else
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
    claimed = KeyValue(claim.name, claim.old)
    info = ClaimInfo.of(claimed)
    old = record.previous
    new = Record.of(record.kv)
    if info is None or old is None or new is None:
        return "none"
    return apparent_ending(info.id, Record.of(old), new, old.mod_revision > claimed.create_revision)
