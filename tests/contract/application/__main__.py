"""Runs a process of the application: ``python -m tests.contract.application web|worker``."""

import logging
import sys
from importlib import import_module
from threading import Thread

from tests.contract.application import configuration, web


def main(role):
    logging.basicConfig(format="%(asctime)s %(name)s %(message)s")
    values = configuration.load()
    framework = "django" if "django" in values.traits else "sqlalchemy"
    adapter = import_module(f"{__package__}.with_{framework}")
    if values.creates_tables:
        adapter.create_tables()
    server = web.listen(values.port, adapter.handle_request)
    if role == "worker":
        Thread(target=server.serve_forever, daemon=True).start()
        adapter.run_worker()
    else:
        server.serve_forever()


if __name__ == "__main__":
    main(sys.argv[1])
