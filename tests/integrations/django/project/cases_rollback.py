"""Inside a transaction, every change of an integration either rolls back with it, or raises.

The test finds the public methods by itself.  It is one of Django's cases, because only their
process can use all integrations.
"""

import asyncio
import inspect
import tempfile
from contextlib import suppress
from contextvars import copy_context

from django.db import transaction
from django.db.transaction import TransactionManagementError
from sqlalchemy import MetaData, create_engine, select
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import sessionmaker

from tests.integrations.celery.support import World
from tests.integrations.django.project.support import ThreadsTestCase
from uring.client.asyncio import Client as AsyncioClient
from uring.client.sync import Client
from uring.integrations import celery
from uring.integrations.django import assignments, client, timers
from uring.integrations.django.registry import registry
from uring.integrations.sqlalchemy import AsyncDatabase, Database

CHANGES = {
    "set": (["new"], {"after": 3600}),
    "set_many": ([{"new": {"after": 3600}}], {}),
    "cancel": (["old"], {}),
    "cancel_many": (["old"], {}),
    "add": (["new"], {}),
    "remove": (["old"], {}),
    "send_later": ([], {"name": "new", "after": 3600}),
    "cancel_later": (["old"], {}),
}
"""The arguments with which each method changes a set that has the entry "old"."""
EXEMPT = {
    "only reads": {"get", "history", "is_paused", "list", "owner"},
    "only declares a function": {"expected", "handler", "on_give_up"},
    "only calls the handler": {"run_handler"},
    "is documented as immediate": {"pause", "resume", "retry", "retry_failed", "trigger"},
}


class RolledBack(Exception):
    pass


def changing_methods(*owners):
    exempt = set().union(*EXEMPT.values())
    for owner in owners:
        for name, method in inspect.getmembers(owner, inspect.isroutine):
            if not name.startswith("_") and name not in exempt:
                yield method


def call(method, **available):
    """Call ``method`` with its case, after any first argument that is in ``available``."""
    arguments, options = CHANGES[method.__name__]
    first = next(iter(inspect.signature(method).parameters))
    return method(*([available[first]] if first in available else []), *arguments, **options)


class RollbackTests(ThreadsTestCase):
    def setUp(self):
        super().setUp()
        self.app = World().app({})
        self.timers = client.timers("mails"), client.timers("celery.shop.delayed-tasks")
        self.items = client.assignments("feeds")
        self.metadata = MetaData()
        self.file = f"{self.enterContext(tempfile.TemporaryDirectory())}/data"
        self.engine = create_engine(f"sqlite:///{self.file}")
        self.addCleanup(self.engine.dispose)
        self.addCleanup(registry.item_sets.clear)

    def entries(self):
        return [[entry.name for entry in each.list()] for each in (*self.timers, self.items)]

    def reset(self):
        for each in self.timers:
            each.cancel("new")
            each.set("old", after=3600)
        self.items.remove("new")
        self.items.add("old")

    def check(self, methods, change):
        """``change(method, error)`` calls the method in a transaction, and raises any error."""
        self.assertTrue(methods := list(methods))
        for method in methods:
            with self.subTest(method.__qualname__):
                self.assertIn(method.__name__, CHANGES, "add a case, or an exemption")
                self.reset()
                before = self.entries()
                try:
                    with suppress(RolledBack):
                        change(method, RolledBack)
                except (TransactionManagementError, InvalidRequestError) as error:
                    self.assertIn("after the commit", str(error))
                    self.assertEqual(self.entries(), before)
                else:
                    self.assertEqual(self.entries(), before)
                    change(method, None)
                    self.assertNotEqual(self.entries(), before, "the case changes nothing")

    def test_changes_of_django_and_celery_roll_back_or_raise(self):
        @transaction.atomic
        def change(method, error):
            call(method, app=self.app, signature=self.app.signature("remind"))
            if error:
                raise error

        self.check(changing_methods(timers("mails"), assignments("feeds"), celery), change)
        self.check(changing_methods(timers("mails", outbox=False)), change)
        self.check(changing_methods(assignments("feeds", outbox=False)), change)

    def test_without_autocommit_the_refusal_says_to_turn_it_on(self):
        self.reset()
        transaction.set_autocommit(False)
        try:
            with self.assertRaisesRegex(TransactionManagementError, r"set_autocommit\(True"):
                timers("mails").cancel_many("old")
        finally:
            transaction.commit()
            transaction.set_autocommit(True)
        self.assertEqual(timers("mails").cancel_many("old"), 1)

    def test_changes_of_sqlalchemy_roll_back_or_raise(self):
        sessions = sessionmaker(self.engine)
        database = Database(self.enterContext(Client()), sessions, self.metadata)
        sets = database.timers("mails"), database.assignments("feeds")
        self.metadata.create_all(self.engine)

        def change(method, error):
            with sessions.begin() as session:
                call(method, session=session)
                if error:
                    raise error

        def change_in_core(method, error):
            with self.engine.begin():
                call(method)

        self.check(changing_methods(*sets), change)
        self.check([sets[0].cancel_many], change_in_core)

    def sqlalchemy_timers(self, bind):
        database = Database(self.enterContext(Client()), sessionmaker(bind), self.metadata)
        self.metadata.create_all(self.engine)
        self.reset()
        return database.timers("mails")

    def test_cancel_many_works_once_a_connection_has_committed(self):
        mails = self.sqlalchemy_timers(self.engine)
        with self.engine.connect() as connection:
            connection.execute(select(1))
            with self.assertRaisesRegex(InvalidRequestError, r"call its commit\(\)"):
                mails.cancel_many("old")
            connection.commit()
            # The connection's next transaction belongs to another caller.
            copy_context().run(connection.begin)
            self.assertEqual(mails.cancel_many("old"), 1)

    def test_a_connection_with_autocommit_does_not_count(self):
        mails = self.sqlalchemy_timers(self.engine)
        with self.engine.execution_options(isolation_level="AUTOCOMMIT").begin():
            self.assertEqual(mails.cancel_many("old"), 1)

    def test_the_transaction_of_a_test_case_of_sqlalchemy_does_not_count(self):
        connection = self.enterContext(self.engine.connect())
        mails = self.sqlalchemy_timers(connection)
        connection.begin()
        self.assertEqual(mails.cancel_many("old"), 1)

    def test_changes_of_sqlalchemy_under_asyncio_roll_back_or_raise(self):
        runner = self.enterContext(asyncio.Runner())
        engine = create_async_engine(f"sqlite+aiosqlite:///{self.file}")
        self.addCleanup(lambda: runner.run(engine.dispose()))
        sessions = async_sessionmaker(engine)
        database = AsyncDatabase(AsyncioClient(), sessions, self.metadata)
        sets = database.timers("mails"), database.assignments("feeds")
        self.metadata.create_all(self.engine)

        async def change(method, error):
            async with sessions.begin() as session:
                await asyncio.gather(call(method, session=session))  # in a task of its own
                if error:
                    raise error

        async def cancel_in_core():
            async with engine.begin():
                await sets[0].cancel_many("old")

        self.check(changing_methods(*sets), lambda *given: runner.run(change(*given)))
        with self.assertRaisesRegex(InvalidRequestError, "after the commit"):
            runner.run(cancel_in_core())
