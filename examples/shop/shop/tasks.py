"""The tasks of Celery."""

from datetime import timedelta

from celery import shared_task
from django.utils import timezone

from .accounts import close_order
from .models import Letter, Order


@shared_task
def send_letter(order_id: int, subject: str) -> None:
    Letter.objects.get_or_create(order_id=order_id, subject=subject)


@shared_task
def cancel_unpaid() -> None:
    limit = timezone.now() - timedelta(days=14)
    for order in Order.objects.filter(state=Order.State.OPEN, placed__lt=limit):
        close_order(order, Order.State.CANCELLED)
