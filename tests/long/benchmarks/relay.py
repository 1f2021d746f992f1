"""The relay that delays and counts the requests to a bucket."""

import os

from twisted.trial.unittest import SynchronousTestCase

from bench.ring.relay import Requests, running_relay
from tests.support.buckets.endpoints import Endpoint
from tests.support.buckets.servers import shared_moto


class RelayTests(SynchronousTestCase):
    def test_objects_pass_unchanged_and_listings_count_as_puts(self) -> None:
        moto = shared_moto()
        url = f"s3://{moto.create_bucket()}"
        content = os.urandom(3_000_000)
        with running_relay(moto.port, delay=0) as relay:
            objects = Endpoint(relay.port).objects(url)
            objects.put("chunk", content)
            self.assertEqual(len(objects.list().collect()), 1)
            self.assertEqual(bytes(objects.get("chunk").bytes()), content)
            requests = relay.take_requests()
            self.assertEqual((requests.puts, requests.gets), (2, 1))
            self.assertEqual(relay.take_requests(), Requests())
