"""Forms a cluster from running nodes, and then a ring, with nothing but treq.

Start the nodes as in docs/daemon.md.  Running this script again changes nothing.
"""

import re
import sys
from argparse import ArgumentParser

import treq
from twisted.internet.defer import CancelledError
from twisted.internet.error import ConnectError, ConnectingCancelledError, DNSLookupError
from twisted.internet.task import deferLater, react
from twisted.web.client import ResponseFailed

ADDRESSES = ["127.0.0.1:8081", "127.0.0.1:8082", "127.0.0.1:8083"]
RING_SIZE = 8
NO_RESPONSE = (
    CancelledError,
    ConnectError,
    ConnectingCancelledError,
    DNSLookupError,
    ResponseFailed,
)
NOT_YET = (202, 503, 504)
"""A new member is catching up, or there is no leader."""


class Api:
    """Sends REST requests, and retries them until a deadline."""

    def __init__(self, reactor, timeout):
        self.reactor = reactor
        self.deadline = reactor.seconds() + timeout

    async def pause(self, problem):
        if self.reactor.seconds() >= self.deadline:
            sys.exit(problem)
        await deferLater(self.reactor, 0.2)

    async def call(self, method, url, **options):
        """Return the JSON reply.  All of our requests are idempotent, so retrying is safe."""
        while True:
            try:
                response = await treq.request(method, f"http://{url}", timeout=10, **options)
                reply = await response.json()
            except NO_RESPONSE:
                await self.pause(f"{url} does not respond; is the node running?")
                continue
            except ValueError:
                sys.exit(f"{url} returned no JSON; is this the address of a uring node?")
            if response.code == 200:
                return reply
            problem = f"{method} {url} returned {response.code}: {reply.get('detail', reply)}"
            if response.code not in NOT_YET:
                sys.exit(problem)
            await self.pause(problem)


async def form_cluster(api, addresses):
    while True:
        nodes = {address: await api.call("GET", f"{address}/status") for address in addresses}
        members = [address for address, status in nodes.items() if status["leader"]]
        if members:
            break
        await api.pause("no node knows a leader; start one of them with --bootstrap")
    if len({status["id"] for status in nodes.values()}) < len(nodes):
        sys.exit("two nodes have the same ID; give each one its own --id")
    if len({status["cluster"] for status in nodes.values() if status["cluster"]}) > 1:
        sys.exit("the nodes belong to different clusters; start only one with --bootstrap")

    member = members[0]  # any member forwards requests to the leader
    for address, status in nodes.items():
        await api.call("POST", f"{member}/node/{status['id']}", json={"address": address})
        print(f"node {status['id']} is a member")


async def form_ring(api, member):
    await api.call("POST", f"{member}/mring", json={"size": RING_SIZE})
    for name in ("n1", "n2", "n3"):
        await api.call("POST", f"{member}/mring/node", json={"node": name})
    for node in await api.call("GET", f"{member}/mring/node"):
        print(f"{node['id']} has vnodes {node['vnodes']}")


async def form(reactor, addresses, timeout):
    api = Api(reactor, timeout)
    await form_cluster(api, addresses)
    await form_ring(api, addresses[0])


def main():
    parser = ArgumentParser(description=__doc__)
    parser.add_argument("addresses", nargs="*", default=ADDRESSES, metavar="HOST:PORT")
    parser.add_argument("--timeout", type=float, default=30, help="seconds to retry (default: 30)")
    options = parser.parse_args()
    for address in options.addresses:
        if not re.fullmatch(r"[^/]+:\d+", address):
            parser.error(f"{address} is not HOST:PORT, such as {ADDRESSES[0]}")
    react(form, [options.addresses, options.timeout])


if __name__ == "__main__":
    main()
