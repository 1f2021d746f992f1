"""The protocols of a load: uring's WebSocket and REST, and etcd's gRPC and JSON gateway."""

from bench.protocols.grpc import Grpc
from bench.protocols.http import Gateway, Rest
from uring.cli.load_generator.connection import LoadConnection
from uring.cli.load_generator.websocket import WebSocketConnection

PROTOCOLS: dict[str, type[LoadConnection]] = {
    "websocket": WebSocketConnection,
    "rest": Rest,
    "grpc": Grpc,
    "gateway": Gateway,
}
