"""A stand-in for the gRPC channel to etcd."""

from twisted.internet.defer import Deferred

from uring.core.etcd_protocol import messages as m


class ScriptedChannel:
    """Answers when the test does."""

    endpoints = ("a:1",)

    def __init__(self):
        self.calls = []

    async def call(self, method, request, **options):
        self.calls.append((method, request, Deferred()))
        return await self.calls[-1][2]

    def answer(self, method, revision=1, term=1, **fields):
        """Answer the oldest call, and return its request."""
        called, request, answer = self.calls.pop(0)
        assert called is method, called
        answer.callback(
            method.response(
                header=m.ResponseHeader(
                    cluster_id=1, member_id=1, revision=revision, raft_term=term
                ),
                **fields,
            )
        )
        return request
