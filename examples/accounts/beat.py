"""Sends a Celery task each night, as Celery beat does.  Run any number of these processes.

    python -m examples.accounts.beat

A task may be sent twice if a process dies, so it gets the due time, and records it.
"""

from examples.accounts import ledger
from examples.accounts.with_celery import client, close_day
from uring.client.sync import Run


def send(run: Run) -> None:
    close_day.delay(run.due.isoformat())


if __name__ == "__main__":
    client.schedule("close-day", cron=ledger.CLOSING_TIME, retries=3).run(send)
