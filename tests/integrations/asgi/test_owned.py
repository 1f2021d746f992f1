"""The application's view of a key."""

from tests.integrations.asgi.fakes import FakeKey, LoopTestCase
from uring.integrations.asgi import Owned


class OwnedTests(LoopTestCase):
    async def test_only_a_key_of_a_ring_has_a_vnode(self):
        key = FakeKey()
        owned = Owned(key)
        self.assertIn("RingRouter", str(self.assertRaises(AttributeError, getattr, owned, "vnode")))
        key.vnode = 0
        self.assertEqual(owned.vnode, 0)
