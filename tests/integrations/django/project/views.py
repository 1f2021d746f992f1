import time

from django.http import HttpResponse
from django.urls import path

from tests.integrations.django.project.jobs import flags, reminders
from tests.integrations.django.project.models import Effect
from tests.support.waiting import WAIT_SECONDS
from uring.integrations.django import atomic_lock, client


def count(request):
    """Lose an update, unless the requests are serialized until their commit."""
    with atomic_lock("counter", wait=WAIT_SECONDS):
        Effect.objects.create(text=str(Effect.objects.count()))
    time.sleep(0.01)
    return HttpResponse()


@client.locked("order")
def order(request):
    reminders.set("order/1", after=flags.get("delay", 3600), data="ordered")
    return HttpResponse()


urlpatterns = [path("count", count), path("order", order)]
