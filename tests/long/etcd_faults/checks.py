"""The promises that the log of the workers must keep.  Each function yields violations."""

from bisect import bisect_right
from collections import Counter, defaultdict
from itertools import pairwise


def of_kind(lines, *kinds):
    return [each for each in lines if each[0] in kinds]


def two_owners(lines):
    """The periods of a lock or partition do not overlap, and their tokens increase."""
    periods = defaultdict(list)
    for kind, worker, subject, token, began, ended in of_kind(lines, "lock", "partition"):
        periods[kind, subject].append((began, ended, token, worker))
    for subject, found in periods.items():
        latest = None
        for period in sorted(found):
            is_other = latest is not None and period[2:] != latest[2:]
            if is_other and (period[0] < latest[1] or period[2] <= latest[2]):
                yield f"{subject}: {period} after {latest}"
            if latest is None or period[1] >= latest[1]:
                latest = period


def skipped_runs(lines):
    dues = sorted({due for _, _, due in of_kind(lines, "run")})
    yield from (f"no run between {a} and {b}" for a, b in pairwise(dues) if b - a != 1)


def wrong_writes(lines):
    """A write is applied at most once, at the revision that it returned, and not if refused."""
    revisions = defaultdict(set)
    for _, _, revision, value in of_kind(lines, "change"):
        revisions[value].add(revision)
    for _, _, value, revision in of_kind(lines, "stored"):
        revisions[value].add(revision)
    for value, found in revisions.items():
        if len(found) > 1:
            yield f"{value} was applied at {sorted(found)}"
    for _, _, value in of_kind(lines, "refused"):
        if value in revisions:
            yield f"{value} was refused, but applied"


def missed_changes(lines):
    """A watch gets each change once and in order, unless a snapshot takes its place."""
    known = {each[3] for each in of_kind(lines, "stored")}
    known = sorted(known | {each[2] for each in of_kind(lines, "change")})
    last = {}
    for kind, worker, revision, *_ in of_kind(lines, "snapshot", "change"):
        before = last.get(worker, 0)
        if revision < before or (kind == "change" and revision == before):
            yield f"{worker} went from revision {before} to {revision}"
        elif kind == "change" and (missed := known[bisect_right(known, before)]) != revision:
            yield f"{worker} has missed revision {missed}"
        last[worker] = revision


def outdated_settings(lines):
    """Settings never return to an earlier value."""
    revisions = {value: revision for _, _, value, revision in of_kind(lines, "stored")}
    last = Counter()
    for _, worker, value in of_kind(lines, "setting"):
        if value in revisions:
            if revisions[value] < last[worker]:
                yield f"the setting of {worker} returned to {value}"
            last[worker] = revisions[value]


ALL = (two_owners, skipped_runs, wrong_writes, missed_changes, outdated_settings)
