"""Checks the installed libraries.  It runs in a process of its own, because it sets up Django."""

import asyncio
import platform
import sys
from concurrent import futures
from importlib.metadata import version
from importlib.util import find_spec
from unittest import TestCase, mock

import celery
import django
import flask
import kombu
import psycopg_pool
import uvicorn
from celery.signals import before_task_publish
from django.conf import settings
from django.db import connections, router, transaction
from django.db.backends.postgresql.base import DatabaseWrapper
from django.test import utils
from sqlalchemy import Connection, create_engine
from sqlalchemy.orm import Session

from uring.integrations import private_parts
from uring.integrations.private_parts import Marker, Part

PARTS = [each for each in vars(private_parts).values() if isinstance(each, Part)]
PARTS += [
    *private_parts.UVICORN_SERVER,
    *private_parts.UVICORN_REQUEST,
    *private_parts.THREAD_PARTS,
]
PARTS += private_parts.UVICORN_FLOW
BEAT = "django-celery-beat"
HAS_BEAT = find_spec("django_celery_beat") is not None


def setUpModule():
    if HAS_BEAT:
        settings.INSTALLED_APPS = [*settings.INSTALLED_APPS, "django_celery_beat"]
    django.setup()


def owners():
    """Return an example of each object that has private parts."""
    engine = create_engine("sqlite://")
    found = {
        "django.test.utils": utils,
        "ConnectionRouter": router,
        "BaseDatabaseWrapper": connections["default"],
        "DatabaseWrapper": DatabaseWrapper,
        "Atomic": transaction.atomic(),
        "ConnectionPool": psycopg_pool.ConnectionPool(open=False),
        "Pool": engine.pool,
        "Dialect": engine.dialect,
        "Connection": Connection,
        "Session": Session(engine),
        "current_app": flask.current_app,
        "Proxy": celery.current_app,
        "Signal": before_task_publish,
        "Producer": kombu.Producer,
        "concurrent.futures.Future": futures.Future(),
        "asyncio.Future": asyncio.Future,
        "Config": uvicorn.Config(None, log_config=None),
        "ServerState": uvicorn.server.ServerState(),
    }
    if HAS_BEAT:
        from django_celery_beat import models, schedulers

        found["ModelEntry"] = schedulers.ModelEntry
        found["DatabaseScheduler"] = schedulers.DatabaseScheduler
        found["PeriodicTask"] = models.PeriodicTask
    return found


def version_of(library):
    return platform.python_version() if library == "Python" else version(library)


def is_expected(part):
    if part is private_parts.POOL_DRAIN:
        return not version(part.library).startswith("3.2.")
    if part is private_parts.LAME_DUCK:
        return hasattr(owners()["Config"], "timeout_lame_duck")
    return HAS_BEAT or part.library != BEAT


class PresenceTests(TestCase):
    def test_every_listed_part_exists(self):
        examples = owners()
        for part in filter(is_expected, PARTS):
            with self.subTest(part.name):
                self.assertIn(version_of(part.library), part.describe_absence())
                if isinstance(part, Marker):
                    part.require()
                else:
                    part.get(examples[part.owner])

    def test_commit_hooks_are_stored_with_their_savepoints_and_robustness(self):
        with transaction.atomic(), transaction.atomic():
            transaction.on_commit(dict, robust=True)
            savepoints = private_parts.SAVEPOINT_IDS.get(connections["default"])
            hooks = private_parts.RUN_ON_COMMIT.get(connections["default"])
            self.assertEqual(hooks, [({savepoints[-1]}, dict, True)])


class AbsenceTests(TestCase):
    def remove(self, owner, part):
        self.enterContext(mock.patch.object(owner, part.name))
        delattr(owner, part.name)

    def naming(self, part):
        return f"{part.library} {version(part.library)} has no {part.owner}.{part.name}"

    def test_client_refuses_to_connect_if_it_cannot_recognize_a_test(self):
        from uring.integrations.django import client

        self.enterContext(mock.patch.dict(sys.modules, {"django.test.runner": mock.Mock()}))
        self.remove(utils, private_parts.TEST_STATE)
        with self.assertRaisesRegex(RuntimeError, self.naming(private_parts.TEST_STATE)):
            client.get("a")

    def test_reading_from_the_primary_fails_without_the_routers(self):
        from uring.integrations.django import primary_reads

        with (
            mock.patch.object(primary_reads, "router", object()),
            self.assertRaisesRegex(RuntimeError, self.naming(private_parts.ROUTERS)),
        ):
            self.enterContext(primary_reads.reads_from_primary())

    def test_pool_without_its_flag_causes_a_warning(self):
        from uring.integrations.sqlalchemy.pools import bound_pings

        engine = create_engine("postgresql+psycopg://127.0.0.1/unused", pool_pre_ping=True)
        delattr(engine.pool, private_parts.PRE_PING.name)
        with self.assertLogs("uring.integrations", "WARNING") as logs:
            bound_pings(engine)
        self.assertIn(self.naming(private_parts.PRE_PING), *logs.output)

    def test_delayed_task_is_accepted_with_a_warning_if_receivers_cannot_be_listed(self):
        from uring.integrations.celery.caller_context import add_headers

        app = celery.Celery(broker="memory://", set_as_current=False, fixups=())
        self.remove(type(before_task_publish), private_parts.LIVE_RECEIVERS)
        with self.assertLogs("uring", "WARNING") as logs:
            self.assertEqual(add_headers(app, dict(app.signature("remind"))), [])
        self.assertIn(self.naming(private_parts.LIVE_RECEIVERS), *logs.output)
