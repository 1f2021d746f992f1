"""The tables.  None has a constraint that would hide an effect which happens twice."""

from django.db import models


class Customer(models.Model):
    name = models.TextField(db_index=True)
    owed_cents = models.IntegerField(default=0)


class Order(models.Model):
    class State(models.TextChoices):
        OPEN = "open"
        PAID = "paid"
        CANCELLED = "cancelled"

    customer = models.ForeignKey(Customer, models.CASCADE)
    cents = models.IntegerField()
    state = models.TextField(choices=State, default=State.OPEN)
    placed = models.DateTimeField(auto_now_add=True)
    remind_at = models.DateTimeField(null=True)
    """When the reminder is due, or None after it was written."""


class Letter(models.Model):
    """A receipt or a reminder, which another program prints."""

    order = models.ForeignKey(Order, models.CASCADE)
    subject = models.TextField()


class Report(models.Model):
    until = models.DateTimeField()
    orders = models.IntegerField()
