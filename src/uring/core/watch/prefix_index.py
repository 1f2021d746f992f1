"""An index of the live subscriptions by key prefix."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby

from attrs import define, field

from uring.core.keyspace.changes import Event
from uring.core.watch.subscription import Notification, Subscription


def _add[T](counter: Counter[T], key: T, change: int) -> None:
    counter[key] += change
    if not counter[key]:
        del counter[key]


@define(eq=False)
class PrefixIndex:
    """Finds the subscriptions whose prefix matches an event's key.

    A lookup's cost depends on the number of distinct prefix lengths, not on the number of
    subscriptions.
    """

    _groups: dict[bytes, dict[Subscription, None]] = field(factory=dict, init=False)
    _lengths: list[int] = field(factory=list, init=False)
    """The distinct prefix lengths, in ascending order."""
    _counts: Counter[int] = field(factory=Counter, init=False)
    """The number of prefixes of each length."""
    _heads: Counter[bytes] = field(factory=Counter, init=False)
    """The first ``_head_length`` bytes of every watched prefix.  An event whose key starts
    differently matches no subscription, so one lookup rules out most irrelevant events."""
    _head_length: int = field(default=0, init=False)
    """The length of the shortest prefix that was added since the index was last empty."""

    def add(self, subscription: Subscription) -> None:
        prefix = subscription.watch.prefix
        if prefix not in self._groups:
            if not self._groups or len(prefix) < self._head_length:
                self._head_length = len(prefix)
                self._heads = Counter(each[: len(prefix)] for each in self._groups)
            self._groups[prefix] = {}
            self._count(prefix, 1)
        self._groups[prefix][subscription] = None

    def remove(self, subscription: Subscription) -> None:
        prefix = subscription.watch.prefix
        group = self._groups.get(prefix, {})
        group.pop(subscription, None)
        if not group and self._groups.pop(prefix, None) is not None:
            self._count(prefix, -1)

    def _count(self, prefix: bytes, change: int) -> None:
        _add(self._heads, prefix[: self._head_length], change)
        _add(self._counts, len(prefix), change)
        if len(self._counts) != len(self._lengths):
            self._lengths = sorted(self._counts)

    def candidates(self, events: Iterable[Event]) -> list[Event]:
        """Return the events that might match a subscription.  This is a cheap prefilter."""
        if not self._lengths:
            return []
        length = self._head_length
        heads = self._heads
        return [event for event in events if event.name[:length] in heads]

    def select(self, events: Sequence[Event]) -> Iterator[tuple[list[Subscription], list[Event]]]:
        """Yield (subscriptions, matching events) for each prefix that has matches.

        This is several times faster than :meth:`match`.  The drawback is that it yields plain
        events, so subscriptions with overlapping prefixes cannot share Notification objects.
        """
        found: dict[bytes, list[Event]] = {}
        for length in self._lengths:
            heads = [event.name[:length] for event in events]
            for prefix, places in groupby(range(len(events)), heads.__getitem__):
                if len(prefix) == length and prefix in self._groups:
                    found.setdefault(prefix, []).extend(map(events.__getitem__, places))
        for prefix, matching in found.items():
            yield list(self._groups.get(prefix, ())), matching

    def match(
        self, notifications: Iterable[Notification]
    ) -> Iterator[tuple[Subscription, list[Notification]]]:
        found: dict[bytes, list[Notification]] = {}
        for notification in notifications:
            for event in notification.events:
                name = event.name
                for length in self._lengths:
                    if length > len(name):
                        break
                    prefix = name[:length]
                    if prefix in self._groups:
                        matching = found.setdefault(prefix, [])
                        if not matching or matching[-1] is not notification:
                            matching.append(notification)
        for prefix, matching in found.items():
            for subscription in list(self._groups.get(prefix, ())):
                yield subscription, matching
