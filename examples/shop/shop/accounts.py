"""The changes of what customers owe.  Each one reads and writes under the customer's lock."""

from datetime import timedelta

from django.utils import timezone

from uring.integrations.django import atomic_lock, live_settings

from .jobs import reminders
from .models import Customer, Order

config = live_settings("shop/")


class NoCredit(Exception):
    """The customer would owe more than the setting ``credit_cents`` allows."""


def place_order(name: str, cents: int) -> Order:
    with atomic_lock(f"customer/{name}", wait=5):
        customer, _ = Customer.objects.get_or_create(name=name)
        customer.owed_cents += cents
        if customer.owed_cents > config.get("credit_cents", 100_000):
            raise NoCredit
        customer.save()
        remind_at = timezone.now() + timedelta(seconds=config.get("remind_after", 30))
        order = Order.objects.create(customer=customer, cents=cents, remind_at=remind_at)
        reminders.set(f"order/{order.pk}", at=remind_at, data=order.pk)
    return order


def close_order(order: Order, state: Order.State) -> bool:
    """Return whether the order was still open."""
    with atomic_lock(f"customer/{order.customer.name}", wait=5):
        if not Order.objects.filter(pk=order.pk, state=Order.State.OPEN).update(state=state):
            return False
        order.customer.refresh_from_db()
        order.customer.owed_cents -= order.cents
        order.customer.save()
        reminders.cancel(f"order/{order.pk}")
    return True
