"""A mass failure does not multiply the data."""

from tests.long.runner import none_of
from tests.support.nodes import running_nodes
from tests.support.waiting import wait_until
from uring.client.sync import Client

FAILURES = 3
GROWTH_MAX = 5


def live_bytes(client):
    return sum(len(each.key.encode()) + len(each.value.encode()) for each in client.keys(""))


def checks(directory, send_mail, count):
    attempts = []

    def job(run):
        attempts.append(run.timer)
        send_mail()

    with running_nodes(directory, 1) as (node,), Client(node.address, timeout=60) as client:
        mails = client.timers("mail")
        mails.set_many({f"user/{number}": {"after": 0, "data": number} for number in range(count)})
        before = live_bytes(client)
        mails.start(job, retries=FAILURES - 1, backoff=(1, 1), concurrency=32)
        for failures in range(1, FAILURES + 1):
            goal = failures * count
            wait_until(lambda goal=goal: len(attempts) >= goal, "the failures", 1200, interval=1)
            if failures == FAILURES:
                wait_until(lambda: len(mails.list(state="given_up")) == count, interval=2)
            growth = live_bytes(client) / before
            text = f"after {goal} failures, {before} bytes have grown {growth:.2f} times"
            yield text, growth <= GROWTH_MAX
        timers = mails.list()
        unexplained = [each.name for each in timers if "URLError" not in (each.error or "")]
        yield none_of("timers without their error", unexplained)
        kept = sum("urllib" in (each.traceback or "") for each in timers)
        yield f"{kept} timers show the traceback", kept > 0
