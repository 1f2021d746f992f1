"""The accounts as a Flask application, with threads or with gevent.

    gunicorn --preload --workers 2 --threads 8 examples.accounts.with_flask:app
    gunicorn --preload --workers 2 --worker-class gevent examples.accounts.with_flask:app
    curl -X POST 127.0.0.1:8000/accounts/savings/deposits/5

One client serves all threads.  It is created before gunicorn forks, and each worker connects anew.
"""

from flask import Flask

from examples.accounts import ledger
from uring.client import LockTimeout
from uring.client.sync import Client
from uring.errors import Unavailable

app = Flask(__name__)
client = Client()
client.status()  # a wrong address stops the start, and not the first request
settings = client.settings("bank/", decode=int).start()  # uring put bank/wait 5
ledger.create()


@app.post("/accounts/<account>/deposits/<int:amount>")
def deposit(account: str, amount: int) -> dict[str, int]:
    with client.lock(f"accounts/{account}", wait=settings.get("wait", 20)) as lock:
        return {"balance": ledger.deposit(account, amount, lock.token)}


@app.get("/total")
def total() -> dict[str, int]:
    with client.lock("reports", limit=2, wait=20):  # on all servers together
        return {"total": ledger.total()}


@app.errorhandler(Unavailable)
def outage(error: Unavailable) -> tuple[dict[str, str], int]:
    app.logger.error("the cluster does not answer: %s", error)
    return {"error": "try again later"}, 503


@app.errorhandler(LockTimeout)
def busy(error: LockTimeout) -> tuple[dict[str, str], int]:
    return {"error": str(error)}, 503
