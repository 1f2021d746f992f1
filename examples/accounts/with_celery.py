"""The accounts as a Celery task, for the pools prefork and threads.

    celery --app examples.accounts.with_celery worker --concurrency 4
    celery --app examples.accounts.with_celery call deposit --args '["savings", 5]'

The queue is in SQLite, so that the example needs no other server.  Set CELERY_BROKER_URL and
CELERY_RESULT_BACKEND for a real one.  ``beat.py`` replaces Celery beat.
"""

from celery import Celery

from examples.accounts import ledger
from uring.client import LockTimeout
from uring.client.sync import Client
from uring.errors import Unavailable

app = Celery(
    broker=f"sqla+sqlite:///{ledger.PATH}.queue", backend=f"db+sqlite:///{ledger.PATH}.results"
)
client = Client()
ledger.create()


@app.task(name="deposit", autoretry_for=(Unavailable, LockTimeout), retry_backoff=True)
def deposit(account: str, amount: int) -> int:
    with client.lock(f"accounts/{account}", wait=20) as lock:
        return ledger.deposit(account, amount, lock.token)


@app.task(name="close_day")
def close_day(due: str) -> None:
    ledger.close_day(due)
