"""A cluster, nginx, and up to four workers behind it."""

import asyncio
import re
import resource
from contextlib import ExitStack, contextmanager
from pathlib import Path

from contrib.cluster import free_ports
from tests.support.asgi_servers import AsgiServer, running_nginx
from tests.support.nodes import running_nodes
from tests.support.servers import HOST
from tests.support.waiting import WAIT_SECONDS
from uring.client.sync import Client


def three_nodes(directory):
    return running_nodes(directory, 3)


class Site:
    def __init__(self, directory, stack, cluster):
        self.directory = directory
        self.nodes = stack.enter_context(cluster(directory))
        self.workers = []
        self._stack = stack
        self._ports = free_ports(4)
        self.url = f"http://{HOST}:{stack.enter_context(running_nginx(directory, self._ports))}"

    def connect(self):
        addresses = (each.address for each in self.nodes)
        return self._stack.enter_context(Client(*addresses, timeout=WAIT_SECONDS))

    def start_worker(self, create):
        """Start and return the program ``create(name, port)`` as the next worker."""
        number = len(self.workers)
        worker = create(f"worker-{number}", self._ports[number])
        self.workers.append(self._stack.enter_context(worker))
        return worker

    async def add(self, count, target, *options, **variables):
        """Start more workers, and wait until they listen."""
        variables["URING_ENDPOINTS"] = ",".join(each.address for each in self.nodes)

        def create(name, port):
            return AsgiServer(self.directory, name, target, *options, port=port, **variables)

        for _ in range(count):
            self.start_worker(create)
        for worker in self.workers:
            await asyncio.to_thread(worker.wait_until_listening)


@contextmanager
def running_site(directory, cluster=three_nodes):
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with ExitStack() as stack:
        yield Site(directory, stack, cluster)


def megabytes(worker, field="VmRSS"):
    status = Path(f"/proc/{worker.pid}/status").read_text()
    return int(re.search(rf"{field}:\s*(\d+)", status)[1]) / 1024
