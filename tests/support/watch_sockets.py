"""Gives each watch its own fake WebSocket, for clients whose other calls go to a fake ``http``."""

import json

from uring.client.websocket_session import WebSocketSession


class ObservedSession(WebSocketSession):
    observer = None
    """If set, it receives all incoming messages, and the session ignores them."""

    def text_received(self, payload):
        if self.observer is None:
            super().text_received(payload)
        else:
            self.observer(json.loads(payload))


class _Subscriber:
    def __init__(self, session):
        self._session = session

    def subscribe(self, name, fields, feed):
        session = self._session

        def stop():
            session.observer = None
            session.drop()

        def closed(future):
            if session.observer is not None:  # or the feed was stopped, and may have a new source
                feed.end()

        session.observer = feed.on_message
        feed.open(stop)
        session.closed.add_done_callback(closed)
        session.send({"Subscribe": {"rid": 1, **fields}})


def use_sockets(client, connect):
    """Let ``await connect()`` open the client's raw WebSockets and those of its watches."""
    context = client._context
    open_nodes = context._open_nodes

    async def connection():
        return _Subscriber(await context.connect_websocket())

    def open_transport():
        transport = open_nodes()
        transport.connection = connection
        return transport

    context.connect_websocket = connect
    context._open_nodes = open_transport
