"""The subprocess that runs nodes for ``uring_node``, controlled by commands on stdin."""

import sys
from typing import Any

from twisted.internet.task import react
from twisted.internet.threads import deferToThread

from uring.testing.in_process import TestingNode, start_node


async def serve(reactor: Any) -> None:
    node: TestingNode | None = None
    try:
        while command := (await deferToThread(sys.stdin.readline)).strip():
            if command == "create":
                node = await start_node()
            assert node is not None
            if command == "stop":
                await node.suspend()
            elif command == "start":
                await node.resume()
            elif command == "remove":
                await node.stop()
            print(node.endpoint, node.etcd, flush=True)
    finally:
        if node is not None:
            await node.stop()


if __name__ == "__main__":
    react(serve)
