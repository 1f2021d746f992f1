"""Kill and pause Celery's beats, and restart its workers.  Needs redis-server and PostgreSQL."""

import os

import django
from django.core.management import call_command

from tests.long.celery_beat import schedule
from tests.long.deployment import run_deployed
from tests.long.runner import Parser

PARTS = ("schedule", "failover", "comparison", "delayed")


def checks(site, parts, kills):
    if "schedule" in parts:
        yield from schedule.run(site, kills)
    if set(parts) == {"schedule"}:
        return
    site.start_postgres()
    os.environ["DJANGO_SETTINGS_MODULE"] = f"{__package__}.settings"
    django.setup()
    call_command("migrate", verbosity=0)
    from tests.long.celery_beat import database, delayed  # they import Django's models

    if "failover" in parts:
        yield from database.failover(site, kills)
    if "comparison" in parts:
        yield from database.comparison(site)
    if "delayed" in parts:
        yield from delayed.run(site)


if __name__ == "__main__":
    parser = Parser(__doc__, PARTS)
    parser.add_argument("--kills", type=int, default=12)
    given = parser.parse_args()
    run_deployed(["celery"], lambda _, site: checks(site, given.scenarios, given.kills))
