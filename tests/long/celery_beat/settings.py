"""The settings of the Django project; ``project.py`` has its Celery application."""

import os

DATABASES = {
    "default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
}
INSTALLED_APPS = ["uring.integrations.django", "django_celery_beat"]
SECRET_KEY = "for tests"
TIME_ZONE = CELERY_TIMEZONE = "Europe/Berlin"
URING = {"PREFIX": "long."}

CELERY_BEAT_SCHEDULE = {"in-settings": {"task": "note", "schedule": 1, "args": ["in-settings"]}}
CELERY_BROKER_TRANSPORT_OPTIONS = {"visibility_timeout": 5}
CELERY_URING_TTL = 5
