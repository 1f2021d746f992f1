"""The views, which answer in JSON."""

from django import forms
from django.http import HttpRequest, JsonResponse
from django.shortcuts import get_object_or_404
from django.views.decorators.http import require_GET, require_POST

from uring.client.sync import LockTimeout
from uring.errors import Unavailable
from uring.integrations.celery import send_later
from uring.integrations.django import health

from .accounts import NoCredit, close_order, place_order
from .models import Customer, Letter, Order
from .tasks import send_letter


class OrderForm(forms.Form):
    cents = forms.IntegerField(min_value=1, max_value=1_000_000)


@require_GET
def ready(request: HttpRequest) -> JsonResponse:
    problems = health().problems
    # During a cluster outage, the views that take no lock still work, so keep receiving requests.
    is_ready = all(each.kind != "database" for each in problems)
    return JsonResponse({"problems": problems}, status=200 if is_ready else 503)


@require_GET
def customer(request: HttpRequest, name: str) -> JsonResponse:
    found = get_object_or_404(Customer, name=name)
    letters = Letter.objects.filter(order__customer=found).values("order", "subject")
    return JsonResponse({"owed_cents": found.owed_cents, "letters": list(letters)})


@require_POST
def order(request: HttpRequest, name: str) -> JsonResponse:
    form = OrderForm(request.POST)
    if not form.is_valid():
        return JsonResponse({"error": form.errors}, status=400)
    try:
        placed = place_order(name, form.cleaned_data["cents"])
    except NoCredit:
        return JsonResponse({"error": "pay your open orders first"}, status=402)
    except Unavailable, LockTimeout:
        return JsonResponse({"error": "try again later"}, status=503)
    return JsonResponse({"order": placed.pk}, status=201)


@require_POST
def payment(request: HttpRequest, order_id: int) -> JsonResponse:
    try:
        was_open = close_order(get_object_or_404(Order, pk=order_id), Order.State.PAID)
    except Unavailable, LockTimeout:
        return JsonResponse({"error": "try again later"}, status=503)
    if not was_open:
        return JsonResponse({"error": "the order is not open"}, status=409)
    # Unlike delay() in on_commit, these commit with the payment, so no crash can lose them.
    send_later(send_letter.s(order_id, "Receipt"), name=f"receipt/{order_id}", after=0)
    send_later(send_letter.s(order_id, "Survey"), name=f"survey/{order_id}", after=3 * 86400)
    return JsonResponse({"paid": order_id})
