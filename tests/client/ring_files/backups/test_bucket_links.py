"""The number of parallel transfers, and their timeouts, suit the link."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

from tests.client.ring_files.backups.bucket_support import URL, MessageTestCase
from tests.selection import slow
from tests.support.buckets.proxy import Reply
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client.named_rings.errors import BucketError
from uring.client.ring_files.backups.shared import bucket_store
from uring.client.ring_files.backups.shared.bucket_store import STALLED_RETRIES, THREADS
from uring.client.ring_files.backups.shared.format import CHUNK_BYTES
from uring.client.ring_files.backups.shared.location import open_store

CHUNK = bytes(CHUNK_BYTES)
OK = Reply(200, {"etag": "0", "last-modified": "Thu, 31 Jan 2030 08:00:00 GMT"}, b"content")
SLOW_RATE = 256_000 / 8


class LinkTests(MessageTestCase):
    """Time passes only when the proxy says so."""

    def setUp(self):
        super().setUp()
        self.now = 0
        self.patch(bucket_store, "time", SimpleNamespace(monotonic=lambda: self.now))
        self.store = open_store(URL)
        self.threads = self.enterContext(ThreadPoolExecutor(THREADS))
        self.requests = []

    def upload(self, data=CHUNK):
        self.store.write("1/chunk", data)

    def download(self):
        return self.store.read("1/chunk")

    def start(self, transfer, count=THREADS):
        return [self.threads.submit(transfer) for _ in range(count)]

    def most_in_parallel(self, transfer, seconds):
        """Make many transfers, each of which takes the link for ``seconds``."""
        running = []
        counts = []

        def handle(request):
            running.append(request)
            counts.append(len(running))
            time.sleep(0.01)  # so that transfers overlap if they can
            self.now += seconds
            running.pop()
            return OK

        self.proxy.handle = handle
        for each in self.start(transfer):
            each.result()
        return max(counts)

    def assert_all_in_parallel(self, transfer, count=THREADS):
        barrier = threading.Barrier(count, timeout=WAIT_SECONDS)
        self.proxy.handle = lambda request: (barrier.wait(), OK)[1]
        for each in self.start(transfer, count):
            each.result()

    def stall(self, request):
        self.requests.append(request)
        self.now += 60

    def timeout_of_upload(self, size):
        """Return the timeout of the connection that the upload uses."""
        self.store._client._connections.clear()
        self.proxy.handle = lambda request: OK
        self.store.create("1/1.json", bytes(size))
        (seconds,) = self.store._client._connections
        return seconds

    def test_a_slow_link_carries_one_upload_at_a_time_from_the_start(self):
        self.assertEqual(self.most_in_parallel(self.upload, CHUNK_BYTES / SLOW_RATE), 1)

    def test_small_uploads_share_a_slow_link_only_as_far_as_their_timeout_allows(self):
        size = bucket_store.SMALL_BYTES
        count = self.most_in_parallel(lambda: self.upload(bytes(size)), size / SLOW_RATE)
        self.assertLess(count * size / SLOW_RATE, bucket_store.SILENCE_SECONDS)

    @slow
    def test_quick_small_uploads_do_not_make_a_slow_link_look_fast(self):
        self.most_in_parallel(lambda: self.upload(bytes(1000)), 0)
        self.assertEqual(self.most_in_parallel(self.upload, CHUNK_BYTES / SLOW_RATE), 1)

    @slow
    def test_a_fast_link_carries_sixteen_transfers(self):
        self.assert_all_in_parallel(self.download)
        self.assert_all_in_parallel(lambda: self.upload(b"small"))
        for count in (1, 4, 16):
            self.assert_all_in_parallel(self.upload, count)

    @slow
    def test_a_link_that_has_become_slow_carries_one_transfer_at_a_time(self):
        for transfer in (self.upload, self.download):
            self.most_in_parallel(transfer, 0)
            self.proxy.handle = lambda request: self.stall(request) or OK
            transfer()
            self.assertEqual(self.most_in_parallel(transfer, CHUNK_BYTES / SLOW_RATE), 1)

    @slow
    def test_a_stalled_upload_makes_the_next_ones_run_alone(self):
        self.most_in_parallel(self.upload, 0)
        self.proxy.handle = self.stall
        self.assertRaises(BucketError, self.upload)
        self.assertEqual(self.most_in_parallel(self.upload, CHUNK_BYTES / SLOW_RATE), 1)

    def test_a_stalled_download_is_retried(self):
        self.proxy.handle = lambda request: OK if self.requests else self.stall(request)
        self.assertEqual(self.download(), OK.body)

    def test_a_download_that_always_stalls_fails(self):
        self.proxy.handle = self.stall
        self.assertRaises(BucketError, self.download)
        self.assertLessEqual(len(self.requests), 1 + STALLED_RETRIES)

    def test_a_silent_store_fails_all_waiting_uploads_after_one_timeout(self):
        def handle(request):
            wait_until(lambda: len(self.store._uploads._waiting) == THREADS - 1, "the others")
            self.stall(request)

        self.proxy.handle = handle
        for each in self.start(self.upload):
            self.assertTrue(each.exception().is_temporary)
        self.assertEqual(len(self.requests), 1)
        self.proxy.handle = lambda request: OK
        self.upload()

    def test_a_progress_file_does_not_wait_for_a_chunk(self):
        def handle(request):
            if request.path.endswith("chunk"):
                self.threads.submit(self.store.write, "worker.json", b"1").result(WAIT_SECONDS)
            return OK

        self.proxy.handle = handle
        self.upload()

    def test_a_large_manifest_has_time_for_a_slow_link(self):
        for size in (650_000, 3_000_000, 20_000_000):
            self.store = open_store(URL)
            self.assertGreater(self.timeout_of_upload(size), 2 * size / SLOW_RATE)

    @slow
    def test_silence_on_a_fast_link_is_noticed_after_a_minute(self):
        self.most_in_parallel(self.upload, 0)
        self.assertEqual(self.timeout_of_upload(3_000_000), 60)
