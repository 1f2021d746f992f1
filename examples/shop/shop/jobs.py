"""The jobs that ``manage.py uring_worker`` runs."""

from datetime import timedelta

from uring.client.sync import Run, TimerRun
from uring.integrations.django import schedule, timers

from .models import Letter, Order, Report

reminders = timers("reminders", data_type=int)


@schedule(cron="0 3 * * *", missed="all", retries=3, atomic=True)
def report(run: Run) -> None:
    orders = Order.objects.filter(placed__gte=run.due - timedelta(days=1), placed__lt=run.due)
    Report.objects.create(until=run.due, orders=orders.count())


@reminders.handler(retries=3, atomic=True)
def remind(run: TimerRun[int]) -> None:
    for order in Order.objects.filter(pk=run.data, state=Order.State.OPEN):
        Letter.objects.create(order=order, subject="Reminder")
