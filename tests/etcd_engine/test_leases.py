"""Listing leases on etcd releases that behave differently from the one that the tests run."""

from msgspec.structs import replace

from tests.core.engine.base import EtcdTestCase
from uring.core.engine.requests import read, write
from uring.core.keyspace.commands import GetLeases, Grant, Put
from uring.etcd_engine import leases
from uring.etcd_engine.grpc import errors, methods
from uring.etcd_engine.grpc.errors import Refusal


class ListingTests(EtcdTestCase):
    async def test_restricted_user_sees_leases_although_keys_only_reads_omit_them(self):
        """etcd 3.7 refuses to list leases for such a user, and has that omission."""
        engine = await self.start_engine()
        real_call = engine.channel.call

        async def call(method, request, **options):
            if method is methods.LEASES:
                raise Refusal(errors.PERMISSION_DENIED)
            response = await real_call(method, request, **options)
            if method is methods.RANGE and request.keys_only:
                return replace(response, kvs=tuple(replace(it, lease=0) for it in response.kvs))
            return response

        self.patch(engine.channel, "call", call)
        self.patch(leases, "SCAN_KEYS", 2)
        granted = await write(engine, *[Grant(60_000)] * 5)
        await write(engine, *(Put(b"k%d" % it.id, b"value", it.id) for it in granted))
        (found,) = await read(engine, GetLeases(0, 10))
        self.assertEqual([it.lease.id for it in found.items], sorted(it.id for it in granted))
