"""Kill and pause Celery's beats, and restart its workers.  Needs redis-server and PostgreSQL."""

import argparse
import os
import signal
import sys
from contextlib import contextmanager

import django
from django.core.management import call_command

from tests.long.celery_beat import schedule
from tests.long.recipes.cluster import Site
from tests.support.postgres import running_postgres
from tests.support.programs import find

PARTS = ("schedule", "failover", "comparison", "delayed")


@contextmanager
def django_project(site):
    with running_postgres() as postgres:
        os.environ["POSTGRES_PORT"] = str(postgres.port)
        os.environ["URING_ENDPOINTS"] = ",".join(site.addresses)
        os.environ["DJANGO_SETTINGS_MODULE"] = f"{__package__}.settings"
        django.setup()
        call_command("migrate", verbosity=0)
        yield


def checks(site, parts, kills):
    """Yield each promise, and whether it holds."""
    if "schedule" in parts:
        yield from schedule.run(site, kills)
    if set(parts) == {"schedule"}:
        return
    with django_project(site):
        from tests.long.celery_beat import database, delayed  # they import Django's models

        if "failover" in parts:
            yield from database.failover(site, kills)
        if "comparison" in parts:
            yield from database.comparison(site)
        if "delayed" in parts:
            yield from delayed.run(site)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=", ".join(PARTS))
    parser.add_argument("--kills", type=int, default=12)
    given, has_failed = parser.parse_args(), False
    if unknown := set(given.parts) - set(PARTS):
        parser.error(f"there is no part {min(unknown)}")
    find("redis-server")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with Site() as site:
        for promise, holds in checks(site, given.parts or PARTS, given.kills):
            print("ok:" if holds else "FAILED:", promise, flush=True)
            has_failed |= not holds
        if has_failed:
            print((site.directory / "errors").read_text()[-5000:])
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
