from datetime import UTC, datetime, timedelta

from django.test import TestCase
from django.utils import timezone

from uring.integrations.django import client, reconcile
from uring.integrations.django.testing import UringMixin, run_job

from .accounts import place_order
from .jobs import remind, reminders, report
from .models import Customer, Letter, Order, Report
from .tasks import cancel_unpaid


class ShopTests(UringMixin, TestCase):
    def test_credit(self) -> None:
        client.put("shop/credit_cents", "1000")
        answers = [self.client.post("/customers/ada/orders", {"cents": 600}) for _ in range(2)]
        self.assertEqual([answer.status_code for answer in answers], [201, 402])
        self.assertEqual(Customer.objects.get().owed_cents, 600)

    def test_reminder(self) -> None:
        order = place_order("ada", 600)
        self.apply_timer_changes()
        run_job(remind, f"order/{order.pk}")
        self.assertEqual(Letter.objects.get().subject, "Reminder")

    def test_payment_cancels_reminder(self) -> None:
        order = place_order("ada", 600)
        answers = [self.client.post(f"/orders/{order.pk}/payment") for _ in range(2)]
        self.apply_timer_changes()
        self.assertEqual([answer.status_code for answer in answers], [200, 409])
        self.assertEqual((Customer.objects.get().owed_cents, reminders.list()), (0, []))

    def test_reconcile_restores_only_unsent_reminders(self) -> None:
        reminded = place_order("ada", 600)
        waiting = place_order("ada", 50)
        self.apply_timer_changes()
        run_job(remind, f"order/{reminded.pk}")
        client.timers("reminders").cancel_many("order/")  # as if the cluster had lost its data
        reconcile(apply=True)
        self.assertEqual([timer.data for timer in reminders.list()], [waiting.pk])
        self.assertFalse(reconcile().has_differences)

    def test_payment_delays_a_survey(self) -> None:
        order = place_order("ada", 600)
        self.client.post(f"/orders/{order.pk}/payment")
        self.apply_timer_changes()
        (survey,) = client.timers("celery.shop.delayed-tasks").list("survey/")
        self.assertGreater(survey.due, timezone.now() + timedelta(days=2))

    def test_unpaid_order_is_cancelled(self) -> None:
        place_order("ada", 600)
        Order.objects.update(placed=timezone.now() - timedelta(days=15))
        place_order("ada", 50)
        cancel_unpaid()
        self.assertEqual(Customer.objects.get().owed_cents, 50)

    def test_one_report_for_each_night(self) -> None:
        night = datetime(2030, 1, 2, 2, tzinfo=UTC)
        place_order("ada", 600)
        Order.objects.update(placed=night - timedelta(hours=5))
        run_job(report, due=night)
        with self.assertLogs("uring.django"):
            run_job(report, due=night)  # as after a crash
        self.assertEqual(Report.objects.get().orders, 1)
