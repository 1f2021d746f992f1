"""What ``program.py`` needs, from blocking SQLAlchemy."""

from sqlalchemy.exc import DBAPIError

from tests.long.outbox.with_sqlalchemy import Transaction, begin, database, items, migrate

__all__ = ["DatabaseError", "begin", "items", "migrate"]

DatabaseError = DBAPIError
timers = database.timers
health = database.health
work = database.run


def reconnect():
    """The pool replaces broken connections by itself."""


def handle(timer_set, job, **options):
    timer_set.handler(**options)(lambda run, session: job(run, Transaction(session)))


def expect(declared_set, function):
    @declared_set.expected
    def expected(session):
        yield from function(Transaction(session))


def reconcile(**options):
    return database.reconcile(**options)
