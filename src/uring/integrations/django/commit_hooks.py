"""The ``on_commit`` hooks that defer timer changes until their transaction commits."""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from itertools import count

from attrs import define, field
from django.db import DEFAULT_DB_ALIAS, connections
from django.db.backends.base.base import BaseDatabaseWrapper

from uring.integrations.private_parts import (
    ATOMIC_BLOCKS,
    AUTOCOMMIT,
    FROM_TESTCASE,
    IN_ATOMIC_BLOCK,
    RUN_ON_COMMIT,
    SAVEPOINT_IDS,
)
from uring.integrations.sql.outbox import Outbox


@define(eq=False, slots=False)
class Hook:
    number: int = field(factory=count().__next__, kw_only=True)

    def __attrs_post_init__(self) -> None:
        self.__qualname__ = type(self).__qualname__  # Django logs it if the hook raises

    def apply(self) -> None:
        """Apply the timer change now, for a test whose transaction is never committed."""
        raise NotImplementedError


@define(eq=False, slots=False)
class RelayHook(Hook):
    """A commit hook that relays outbox rows to the cluster.

    If a transaction has several of these hooks, the first one relays the rows for all of them.
    """

    using: str
    outbox: Outbox
    digests: list[str]
    of_transaction: dict[str, str]

    def __call__(self) -> None:
        # If the transaction is still open, nothing has committed, and the caller is a test helper
        # such as captureOnCommitCallbacks().
        if IN_ATOMIC_BLOCK.get(connections[self.using]):
            self.apply()
        elif self.of_transaction:
            sets = self.of_transaction.copy()
            self.of_transaction.clear()
            self.outbox.after_commit(sets)

    def apply(self) -> None:
        self.outbox.flush(self.digests)


@define(eq=False, slots=False)
class DirectHook(Hook):
    """A commit hook that changes a timer directly, once all open transactions have committed."""

    change: Callable[[], object]
    open_transactions: int

    def __call__(self) -> None:
        # A real commit unregisters hooks before calling them, so if this hook is still registered,
        # a test is calling it.  The test may run the hooks of only one database, so apply the
        # change without waiting for the other databases.
        if self in waiting_hooks():
            self.open_transactions = 1
        self.open_transactions -= 1
        if not self.open_transactions:
            self.apply()

    def apply(self) -> None:
        self.change()


def open_transactions() -> list[BaseDatabaseWrapper]:
    """Return this thread's connections that have an open transaction.

    Django's TestCase wraps each of its databases in a transaction.  If the code under test has
    opened its own transactions, only their connections are returned.  Otherwise, one TestCase
    connection is returned, preferably the default database's.
    """
    if own := own_transactions():
        return own
    found = filter(_is_in_transaction, connections.all(initialized_only=True))
    return sorted(found, key=lambda each: each.alias != DEFAULT_DB_ALIAS)[:1]


def own_transactions() -> list[BaseDatabaseWrapper]:
    """Return this thread's connections with a transaction other than a TestCase's own."""
    found = filter(_is_in_transaction, connections.all(initialized_only=True))
    return [each for each in found if not _is_in_test_case(each, -1)]


def is_in_real_transaction(connection: BaseDatabaseWrapper) -> bool:
    """Return whether ``connection`` has an open transaction that is not inside a TestCase."""
    return _is_in_transaction(connection) and not _is_in_test_case(connection, 0)


def _is_in_transaction(connection: BaseDatabaseWrapper) -> bool:
    is_connected = connection.connection is not None
    return IN_ATOMIC_BLOCK.get(connection) or (is_connected and not AUTOCOMMIT.get(connection))


def _is_in_test_case(connection: BaseDatabaseWrapper, depth: int) -> bool:
    blocks = ATOMIC_BLOCKS.get(connection)
    return bool(blocks and FROM_TESTCASE.find(blocks[depth]))


def relay_on_commit(
    connection: BaseDatabaseWrapper, outbox: Outbox, sets: Mapping[str, str]
) -> None:
    earlier = (hook for _, hook, _ in reversed(RUN_ON_COMMIT.get(connection)))
    alike = (each for each in earlier if isinstance(each, RelayHook) and each.outbox == outbox)
    shared = next((each.of_transaction for each in alike), {})
    hook = RelayHook(connection.alias, outbox, list(sets), shared)
    shared.update(sets)
    # A missed relay is harmless, because a worker relays the rows later.  So register the hook as
    # robust; otherwise, an atomic job would fail if its process died before the hook ran.  In a
    # TestCase, leave the hook non-robust, so that its errors reach the test.
    connection.on_commit(hook, robust=not _is_in_test_case(connection, 0))


def uncommitted_digests(connection: BaseDatabaseWrapper, outbox: Outbox) -> frozenset[str]:
    """Return the digests of the rows that the open transaction has written to ``outbox``.

    In a TestCase, that means the outermost atomic block of the code under test.  Whatever was
    written outside such a block counts as committed.
    """
    hooks = RUN_ON_COMMIT.get(connection)
    if _is_in_test_case(connection, 0):
        blocks = reversed(ATOMIC_BLOCKS.get(connection))
        savepoints = reversed(SAVEPOINT_IDS.get(connection))
        pairs = zip(blocks, savepoints, strict=False)
        own = {savepoint for block, savepoint in pairs if not FROM_TESTCASE.find(block)}
        hooks = [each for each in hooks if own & each[0]]
    relays = [hook for _, hook, _ in hooks if isinstance(hook, RelayHook) and hook.outbox == outbox]
    return frozenset(digest for hook in relays for digest in hook.digests)


def change_on_commit(waiting: Sequence[BaseDatabaseWrapper], change: Callable[[], object]) -> None:
    hook = DirectHook(change, len(waiting))
    for each in waiting:
        each.on_commit(hook)


def waiting_hooks() -> list[Hook]:
    """Return this thread's pending commit hooks in order, except those dropped by a rollback."""
    callbacks: list[object] = [
        hook
        for each in connections.all(initialized_only=True)
        for _, hook, _ in RUN_ON_COMMIT.get(each)
    ]
    hooks = Counter(each for each in callbacks if isinstance(each, Hook))
    whole = {
        hook
        for hook in hooks
        if not isinstance(hook, DirectHook) or 0 < hook.open_transactions <= hooks[hook]
    }
    return sorted(whole, key=lambda hook: hook.number)
