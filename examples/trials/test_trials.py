"""Each test has a node and empty tables.  ``uring_node.advance`` runs the jobs that become due."""

import asyncio
import time
from collections.abc import Callable, Iterator
from functools import partial

import pytest
from fastapi.testclient import TestClient
from trials.app import app
from trials.database import DATA, create_tables, database

from uring.client.sync import Client
from uring.testing import UringNode

ACME = {"name": "acme", "report_at": "08:00", "zone": "Asia/Tokyo"}


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "the worker has not done its work"
        time.sleep(0.05)


@pytest.fixture
def web(uring_node: UringNode) -> Iterator[TestClient]:
    (DATA / "trials").unlink(missing_ok=True)
    asyncio.run(create_tables())
    with TestClient(app) as web:
        assert web.post("/tenants", json=ACME).status_code == 201
        yield web


def test_trial_expires_after_14_days(web: TestClient, uring_node: UringNode) -> None:
    uring_node.advance(days=13)
    assert web.get("/tenants/acme").json()["state"] == "trial"
    uring_node.advance(days=1)
    tenant = web.get("/tenants/acme").json()
    assert (tenant["state"], tenant["messages"].count("Your trial has expired")) == ("expired", 1)


def test_subscription_during_an_outage_ends_the_trial(
    web: TestClient, uring_node: UringNode
) -> None:
    with uring_node.unreachable():
        assert web.post("/tenants/acme/subscription").status_code == 200
    uring_node.advance(days=15)
    assert web.get("/tenants/acme").json()["state"] == "subscribed"


def test_subscriber_is_polled(web: TestClient) -> None:
    web.post("/tenants/acme/subscription")
    wait_until(lambda: web.get("/tenants/acme").json()["polls"])


def test_service_stays_ready_in_a_cluster_outage(web: TestClient, uring_node: UringNode) -> None:
    assert web.get("/ready").status_code == 200
    with uring_node.unreachable():
        web.post("/tenants/acme/subscription")  # its relay notices the outage
        answer = web.get("/ready")
    assert answer.status_code == 200
    assert "no node is responding" in answer.json()["problems"][0]


def test_report_comes_at_the_chosen_time(web: TestClient, uring_node: UringNode) -> None:
    web.put("/tenants/acme/report", json={"report_at": "17:30", "zone": "Asia/Tokyo"})
    uring_node.advance(days=1)
    [message] = web.get("/tenants/acme").json()["messages"]
    assert message.endswith("17:30")


def test_refused_sign_up_changes_no_timer(web: TestClient, uring_node: UringNode) -> None:
    assert web.post("/tenants", json=ACME | {"report_at": "09:00"}).status_code == 409
    uring_node.advance(days=1)
    [message] = web.get("/tenants/acme").json()["messages"]
    assert message.endswith("08:00")


def test_tenants_get_their_own_invitations(web: TestClient, uring_node: UringNode) -> None:
    web.post("/tenants", json=ACME | {"name": "zeta"})
    addresses = [f"guest{number}@example.org" for number in range(5)]
    web.post("/tenants/acme/invitations", json={"addresses": addresses})
    web.post("/tenants/zeta/invitations", json={"addresses": ["ada@example.org"]})
    uring_node.advance(seconds=1)
    assert len(web.get("/tenants/acme").json()["messages"]) == 5
    assert web.get("/tenants/zeta").json()["messages"] == ["You have invited ada@example.org"]


def test_tenant_is_told_about_a_failed_invitation(web: TestClient, uring_node: UringNode) -> None:
    web.post("/tenants/acme/invitations", json={"addresses": ["ada@nowhere"]})
    uring_node.advance(seconds=1)
    assert web.get("/tenants/acme").json()["messages"] == ["We could not invite ada@nowhere"]


def test_reconcile_restores_unfinished_work(web: TestClient, uring_node: UringNode) -> None:
    web.post("/tenants", json=ACME | {"name": "zeta"})
    web.post("/tenants/zeta/subscription")
    web.post("/tenants/acme/invitations", json={"addresses": ["ada@example.org"]})
    uring_node.advance(seconds=1)
    with Client() as client:
        client.timers("invitations").pause()
        web.post("/tenants/acme/invitations", json={"addresses": ["bob@example.org"]})
        uring_node.advance(seconds=1)
        for name in "trials", "reports", "invitations":  # as if the cluster had lost its data
            client.timers(name).cancel_many("")
        client.assignments("subscribers").remove("zeta")

    assert web.portal is not None  # it runs a function in the application's event loop
    report = web.portal.call(partial(database.reconcile, apply=True))
    assert sorted(report.missing) == [
        ("invitations", "acme/bob@example.org"),
        ("reports", "acme"),
        ("reports", "zeta"),
        ("subscribers", "zeta"),
        ("trials", "acme"),
    ]
    assert not web.portal.call(database.reconcile).has_differences
