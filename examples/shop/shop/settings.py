"""The settings.  The variable URING_ENDPOINTS names the cluster."""

import os
from pathlib import Path
from typing import Any

DATA = Path(os.environ.get("SHOP_DATA", Path(__file__).parents[1] / "data"))
(DATA / "queue").mkdir(parents=True, exist_ok=True)

ALLOWED_HOSTS = ["127.0.0.1", "localhost"]
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INSTALLED_APPS = ["uring.integrations.django", "shop"]
ROOT_URLCONF = "shop.urls"
SECRET_KEY = "only for this example"
TIME_ZONE = "Europe/Berlin"

DATABASES: dict[str, dict[str, Any]] = {"default": {"ATOMIC_REQUESTS": True}}
if "PGDATABASE" in os.environ:
    DATABASES["default"] |= {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": os.environ["PGDATABASE"],
        "OPTIONS": {"pool": {"min_size": 1, "max_size": 4}},
    }
else:
    DATABASES["default"] |= {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": DATA / "shop.sqlite3",
        "OPTIONS": {"transaction_mode": "IMMEDIATE"},
    }

if "SENTRY_DSN" in os.environ:
    import sentry_sdk

    sentry_sdk.init(traces_sample_rate=1.0)
    URING = {"INSTRUMENT": ["sentry"]}

CELERY_BEAT_SCHEDULE = {"cancel-unpaid": {"task": "shop.tasks.cancel_unpaid", "schedule": 60}}
CELERY_BROKER_URL = os.environ.get("CELERY_BROKER_URL", "filesystem://")
if CELERY_BROKER_URL == "filesystem://":
    CELERY_BROKER_TRANSPORT_OPTIONS = {
        "data_folder_in": str(DATA / "queue"),
        "data_folder_out": str(DATA / "queue"),
        "control_folder": str(DATA / "exchanges"),
    }
    CELERY_WORKER_ENABLE_REMOTE_CONTROL = False
CELERY_TIMEZONE = TIME_ZONE
