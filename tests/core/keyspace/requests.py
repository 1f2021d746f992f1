"""Random requests at and around the limits, alone and combined.

This module uses only what release 0.1.0 has, so that the same requests can be given to it.
"""

from random import Random

from uring.core.keyspace.commands import (
    KEEP_LEASE,
    Compare,
    DeleteRange,
    Expire,
    Grant,
    KeepAlive,
    Once,
    Put,
    Range,
    Revoke,
    Txn,
)

FOLDERS = (b"ka/", b"kb/", b"kc/")
LEASES = (1, 2, 3)


class Requests:
    """``keys`` is the limit for the keys of a request, and ``size`` that for one value."""

    def __init__(self, seed, keys, size):
        self.random, self.keys, self.size = Random(seed), keys, size

    def near(self, limit):
        return self.random.choice((0, 1, 2, limit // 2, limit - 1, limit, limit, limit + 1))

    def name(self):
        folder, number = self.random.choice(FOLDERS), self.random.randrange(2 * self.keys)
        padding = self.near(4096) if self.random.random() < 0.02 else 0
        return (b"%b%05d" % (folder, number)).ljust(padding + 1, b"x")

    def bounds(self):
        folder = self.random.choice(FOLDERS)
        ends = (b"", b"l", b"%b%05d" % (folder, self.near(self.keys)))
        return self.random.choice((folder, self.name())), self.random.choice(ends)

    def put(self, name=None):
        size = self.near(self.size) if self.random.random() < 0.2 else 3
        value = None if self.random.random() < 0.01 else bytes(size)
        lease = self.random.choice((*LEASES, KEEP_LEASE)) if self.random.random() < 0.1 else 0
        return Put(name or self.name(), value, lease)

    def range(self):
        flags = ("keys_only", "count_only", "count_all", "descending")
        options = {flag: self.random.random() < 0.3 for flag in flags}
        sort = self.random.choice(("", "", "value", "mod"))
        return Range(*self.bounds(), limit=self.near(self.keys), sort=sort, **options)

    def txn(self, depth=1, reads=False):
        """Return a transaction.  Its lists repeat their parts, as the worst requests do."""

        def part(make):
            parts = [make() for _ in range(self.random.randrange(3))]
            return tuple(parts * self.near(128 // max(1, len(parts))) if is_long else parts)

        def op():
            if self.random.random() < (0.9 if 3 < depth < 10 else 0.15) / max(1, is_long * depth):
                return self.txn(depth + 1, reads)
            return self.range() if reads or is_long else self.change()

        def compare():
            key, end = self.bounds()
            return Compare(key, "version", self.random.choice(">><="), 0, end)

        is_long = depth < 3 and self.random.random() < 0.3
        then = part(op) + (() if reads or self.random.random() < 0.3 else (self.put(),))
        return Txn(part(compare), then, () if depth > 2 else part(op))

    def change(self):
        return self.random.choice((self.put, self.range, lambda: DeleteRange(*self.bounds())))()

    def fill(self):
        """Return puts of many keys of one folder, and perhaps of one lease."""
        folder, lease = self.random.choice(FOLDERS), self.random.choice((0, *LEASES))
        value = bytes(self.random.choice((1, 1, self.size)))
        return [Put(b"%b%05d" % (folder, n), value, lease) for n in range(self.near(self.keys))]

    def command(self):
        lease = self.random.choice(LEASES)
        makers = (
            self.put,
            self.txn,
            self.txn,
            lambda: DeleteRange(*self.bounds()),
            lambda: Once(str(self.random.randrange(20)), self.txn()),
            lambda: Once(str(self.random.randrange(20)), self.put()),
            lambda: self.random.choice((Revoke(lease), Expire(lease, 0), KeepAlive(lease))),
        )
        return self.random.choice(makers)()

    def entry(self):
        """Return the commands of one log entry."""
        if self.random.random() < 0.4:
            return [*(Grant(5000, lease) for lease in LEASES), *self.fill()]
        return [self.command() for _ in range(self.random.choice((1, 1, 5)))]
