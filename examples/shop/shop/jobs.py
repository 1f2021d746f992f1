"""The jobs that ``manage.py uring_worker`` runs."""

from collections.abc import Iterator
from datetime import timedelta
from typing import Any

from django.db.models import QuerySet

from uring.client.sync import Run, TimerRun
from uring.integrations.django import schedule, timers

from .models import Letter, Order, Report

reminders = timers("reminders", data_type=int)


@schedule(cron="0 3 * * *", missed="all", retries=3, atomic=True)
def report(run: Run) -> None:
    orders = Order.objects.filter(placed__gte=run.due - timedelta(days=1), placed__lt=run.due)
    Report.objects.create(until=run.due, orders=orders.count())


def orders_to_remind() -> QuerySet[Order]:
    return Order.objects.filter(state=Order.State.OPEN, remind_at__isnull=False)


@reminders.handler(retries=3, atomic=True)
def remind(run: TimerRun[int]) -> None:
    # A restored cluster can have the timer of a reminder that was already written.
    if orders_to_remind().filter(pk=run.data).update(remind_at=None):
        Letter.objects.create(order_id=run.data, subject="Reminder")


@reminders.expected
def pending_reminders() -> Iterator[tuple[str, dict[str, Any]]]:
    for order in orders_to_remind().iterator():
        yield f"order/{order.pk}", {"at": order.remind_at, "data": order.pk}
