"""The Django project's Celery application."""

from celery import Celery

from tests.contract.application import configuration
from tests.contract.application.with_django import DjangoSteps

values = configuration.load()
if "tenants" in values.traits:
    from tenant_schemas_celery.app import CeleryApp as Celery

app = Celery("contract", broker=f"redis://127.0.0.1:{values.broker}")
app.conf.uring_ttl = configuration.BEAT_TTL_SECONDS


@app.task(name="record")
def record(name):
    DjangoSteps().write(name)
