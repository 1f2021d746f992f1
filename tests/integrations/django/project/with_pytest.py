"""The fixture uring_node together with pytest-django."""

import pytest
from django.core.exceptions import ImproperlyConfigured

from tests.integrations.django.project.jobs import flags, remind, reminders
from tests.integrations.django.project.models import effects
from uring.integrations.django import client as uring
from uring.integrations.django.testing import run_job


@pytest.mark.parametrize("delay", [100, 200])
def test_a_view_sets_a_timer_whose_job_can_be_run(
    db, client, uring_node, django_capture_on_commit_callbacks, delay
):
    assert reminders.list() == []
    uring.put("config/delay", str(delay))
    assert flags["delay"] == delay
    with django_capture_on_commit_callbacks(execute=True):
        client.post("/order")
    run_job(remind, "order/1")
    assert effects() == ["order/1 ordered"]


def test_using_uring_without_the_fixture_is_an_error():
    with pytest.raises(ImproperlyConfigured, match="uring_node"):
        uring.put("a", "")
