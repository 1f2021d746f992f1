"""A service that refuses connections."""

import logging
import socket
from contextlib import contextmanager
from functools import partial
from urllib.request import ProxyHandler, build_opener

from contrib.cluster import free_ports


@contextmanager
def closed_port():
    """Yield a function that sends a request to a reserved port, on which nothing listens."""
    logging.getLogger("uring").setLevel(logging.CRITICAL)  # or each failure logs its traceback
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", *free_ports(1)))
        url = f"http://127.0.0.1:{reserved.getsockname()[1]}/send"
        yield partial(build_opener(ProxyHandler({})).open, url, timeout=10)
