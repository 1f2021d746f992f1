"""The shop's settings for the long test."""

from shop.settings import *  # noqa: F403
from shop.settings import CELERY_BEAT_SCHEDULE, INSTALLED_APPS

INSTALLED_APPS = [*INSTALLED_APPS, "tests.long.shop"]
CELERY_BEAT_SCHEDULE["cancel-unpaid"]["schedule"] = 2
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"stderr": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["stderr"]},
}
