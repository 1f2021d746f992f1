"""A hash that is computed in another thread."""

import hashlib
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from uring.raft_node.store import background_hash
from uring.raft_node.store.background_hash import BackgroundHash


class BackgroundHashTests(SynchronousTestCase):
    def test_small_and_large_pieces_are_hashed_in_order(self):
        self.patch(background_hash, "FOREGROUND_BYTES", 300_000)
        random, found, expected = Random(1), BackgroundHash(), hashlib.sha256()
        for number in range(40):
            piece = random.randbytes(random.choice((0, 4, 5000, 200_000)))
            found.update(piece)
            expected.update(piece)
            if number % 10 == 9:
                self.assertEqual(found.digest(), expected.digest())
