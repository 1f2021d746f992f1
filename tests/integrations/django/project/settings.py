"""Configured by the variables DIRECTORY, POSTGRES_PORT, TRANSACTION_MODE and SETTINGS (JSON)."""

import json
import os

from tests.support.waiting import WAIT_SECONDS


def database(name):
    if "POSTGRES_PORT" in os.environ:
        return {
            "ENGINE": "django.db.backends.postgresql",
            "HOST": "127.0.0.1",
            "PORT": os.environ["POSTGRES_PORT"],
            "USER": "test",
            "NAME": "postgres",
            "OPTIONS": {"pool": {"min_size": 1, "max_size": 4, "timeout": WAIT_SECONDS}},
            "TEST": {"NAME": f"test_{name}"},
        }
    path = os.path.join(os.environ["DIRECTORY"], name)
    return {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": path,
        "OPTIONS": {
            "timeout": 60,  # cases_locks.py checks that a lock restores this value
            "init_command": "PRAGMA synchronous = OFF",
            "transaction_mode": os.environ.get("TRANSACTION_MODE"),
        },
        "TEST": {"NAME": f"{path}.test"},
    }


DATABASES = {name: database(name) for name in ("default", "other")}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INSTALLED_APPS = ["uring.integrations.django", "tests.integrations.django.project"]
ROOT_URLCONF = "tests.integrations.django.project.views"
SECRET_KEY = "for tests"
TIME_ZONE = "Europe/Berlin"
globals().update(json.loads(os.environ.get("SETTINGS", "{}")))
