"""The adapter for Django, and for Celery in a Django project."""

from contextlib import nullcontext

import django
from django.apps import apps
from django.core.management import call_command
from django.db import connection, connections, transaction

from tests.contract.application import configuration
from tests.contract.application.steps import Steps
from uring.integrations import django as uring

django.setup()
TRAITS = configuration.load().traits
Effect = apps.get_model("contract", "Effect")
items = uring.assignments(configuration.ITEMS, count=configuration.PARTITIONS)


@uring.timers(configuration.EXPECTED).expected
def expected_timers():
    for each in Effect.objects.filter(name__startswith=configuration.EXPECTED):
        yield each.name, {"after": 3600}


class DjangoSteps(Steps):
    def _transaction(self):
        return transaction.atomic()

    def _item_transaction(self):
        return self._item.transaction()

    def _lock(self, name, **options):
        return uring.atomic_lock(name, **options)

    def write(self, name):
        Effect.objects.create(name=name)

    def count(self, prefix):
        return Effect.objects.using("default").filter(name__startswith=prefix).count()

    def sql(self, statement):
        with connection.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchone()[0]

    def timers(self, timer_set, method, *arguments, **options):
        getattr(uring.timers(timer_set), method)(*arguments, **options)

    def items(self, method, *arguments, **options):
        getattr(items, method)(*arguments, **options)

    def backlog(self):
        return uring.backlog().size

    def _health(self):
        return uring.health()

    def _reconcile(self, **options):
        return uring.reconcile(**options)

    def failing_hook(self):
        transaction.on_commit(self.fail)

    def enter_tenant(self):
        connection.set_schema(configuration.TENANT)

    def _state(self):
        return vars(connections["default"])

    def send_later(self, name, argument, **options):
        from tests.contract.application.tasks import record
        from uring.integrations.celery import send_later

        return send_later(record.s(argument), name=name, **options)

    def cancel_later(self, name):
        from tests.contract.application.tasks import app
        from uring.integrations.celery import cancel_later

        cancel_later(app, name)


def _request_context():
    if "tenants" not in TRAITS:
        return nullcontext()
    from django_tenants.utils import schema_context

    return schema_context(configuration.TENANT)


def handle_request(steps):
    try:
        with _request_context():
            return DjangoSteps().execute(steps)
    finally:
        connections.close_all()


def create_tables():
    if "tenants" in TRAITS:
        call_command("migrate_schemas", shared=True, run_syncdb=True, verbosity=0)
        apps.get_model("contract", "Tenant").objects.create(schema_name=configuration.TENANT)
    else:
        call_command("migrate", run_syncdb=True, verbosity=0)
    connections.close_all()


def run_worker():
    def job(run):
        DjangoSteps(run).execute(run.data)

    for name, options in configuration.HANDLERS.items():
        uring.timers(name).handler(**options)(job)

    @uring.timers(configuration.WITH_CALLBACK).on_give_up
    def call_back(run, error):
        DjangoSteps(run).call_back()

    @uring.schedule(cron=configuration.NEVER, name=configuration.SCHEDULE, atomic=True)
    def report(run):
        DjangoSteps(run).write(f"{configuration.SCHEDULE}/{run.id}")

    @items.handler
    def serve(item):
        DjangoSteps(item=item).serve_item()

    call_command("uring_worker")
