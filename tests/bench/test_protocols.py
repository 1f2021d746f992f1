"""The protocols of the load generator."""

from twisted.trial.unittest import SynchronousTestCase

from bench.protocols.grpc import Grpc, protobuf
from bench.protocols.http import Gateway, Rest
from uring.client.errors import ProtocolError


class Stream(list):
    write = list.append


def connect(protocol):
    """Return a connection whose stream is the list of what is sent."""
    connection = protocol(None, "127.0.0.1:1")
    connection.stream = Stream()
    return connection


class HttpTests(SynchronousTestCase):
    def test_requests(self) -> None:
        """Both APIs get the content that they expect."""
        self.assertTrue(Rest.request("a", "b")[1].endswith(b'\r\n\r\n{"value":"b"}'))
        self.assertTrue(Gateway.request("a", "b")[1].endswith(b'{"key":"YQ==","value":"Yg=="}'))

    def test_responses(self) -> None:
        """A response counts when it is complete; an error ends the load."""
        connection = connect(Rest)
        connection.send([Rest.request("a", "b")], 1.0)
        self.assertEqual(connection.receive(b"HTTP/1.1 201 OK\r\nContent-Length: 2\r\n", 2.0), [])
        self.assertEqual(connection.receive(b"\r\n{", 2.0), [])
        self.assertEqual(connection.receive(b"}", 3.0), [("write", 2.0, 1)])
        refusal = b"HTTP/1.1 503 Unavailable\r\nContent-Length: 0\r\n\r\n"
        self.assertRaises(ProtocolError, connection.receive, refusal, 4.0)


class GrpcTests(SynchronousTestCase):
    def test_protobuf(self) -> None:
        """Lengths above 127 take two bytes."""
        self.assertEqual(protobuf(b"a", b"b" * 300), b"\x0a\x01a\x12\xac\x02" + b"b" * 300)

    def test_calls(self) -> None:
        """Each call has its own stream; the headers of the first call fill the server's table."""
        connection = connect(Grpc)
        connection.send([Grpc.request("a", "b"), Grpc.request("a", None)], 1.0)
        sent, position, frames = connection.stream[-1], 0, []
        while position < len(sent):
            size = int.from_bytes(sent[position : position + 3])
            stream = int.from_bytes(sent[position + 5 : position + 9])
            frames.append((sent[position + 3], stream, sent[position + 9 : position + 9 + size]))
            position += 9 + size
        kinds = [(kind, stream) for kind, stream, _ in frames]
        self.assertEqual(kinds, [(1, 1), (0, 1), (1, 3), (0, 3)])
        self.assertIn(b"application/grpc", frames[0][2])
        self.assertNotIn(b"application/grpc", frames[2][2])
        self.assertIn(b"/etcdserverpb.KV/Range", frames[2][2])
        self.assertEqual(frames[1][2], b"\x00\x00\x00\x00\x06\x0a\x01a\x12\x01b")

    def test_responses(self) -> None:
        """A call has succeeded if its trailers follow a message."""
        connection = connect(Grpc)
        connection.send([Grpc.request("a", "b")], 1.0)
        message = b"\x00\x00\x05\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00"
        trailers = b"\x00\x00\x01\x01\x05\x00\x00\x00\x01\x88"
        self.assertEqual(connection.receive(message + trailers[:4], 2.0), [])
        self.assertEqual(connection.receive(trailers[4:], 3.0), [("write", 2.0, 1)])
        connection.send([Grpc.request("a", "b")], 4.0)
        only_trailers = trailers.replace(b"\x01\x88", b"\x03\x88")
        self.assertRaises(ProtocolError, connection.receive, only_trailers, 5.0)
