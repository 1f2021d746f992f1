"""Authentication by a shared secret."""

from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.peers.base import LIMIT, MeshHarness, Wire, hello
from tests.raft_node.peers.greetings import NONCE, SECRET, frame
from tests.utils.inputs.forms import saved_forms
from uring.raft_node.peers.hello import MAGIC, Hello, HelloRefused, Proof
from uring.raft_node.peers.shared_secret import Secret
from uring.raft_node.raft.messages import Heartbeat
from uring.utils.runtime.frames import encode_frame

OTHER = Secret(b"another secret of that length ..")
BEAT = Heartbeat(to=1, from_=2, term=3)


class PairTests(SynchronousTestCase):
    """Node 2 dials node 1; the test can read the data between them."""

    def pair(self, secret: Secret | None, other: Secret | None) -> None:
        self.one, self.two = MeshHarness(1, secret), MeshHarness(2, other)
        self.two.mesh.add_seed("10.0.0.1:1")
        self.accepted, self.dialled = self.one.accept(), self.two.succeed()
        self.said: dict[str, bytes] = {"accepted": b"", "dialled": b""}
        self.carry()

    def carry(self) -> None:
        """Deliver all data in both directions."""
        ends = {"accepted": (self.accepted, self.dialled), "dialled": (self.dialled, self.accepted)}
        while any(wire.transport.value() for wire, _ in ends.values()):
            for name, (wire, other) in ends.items():
                data = wire.transport.value()
                wire.transport.clear()
                self.said[name] += data
                if data and not other.closed:
                    other.link.dataReceived(data.removeprefix(MAGIC))

    def ups(self, harness: MeshHarness) -> list[object]:
        return [each[1] for each in harness.news if each[0] == "up"]

    def test_both_have_it(self) -> None:
        """Nodes with the same secret connect, and do not send the secret."""
        self.pair(SECRET, SECRET)
        self.assertEqual((self.ups(self.one), self.ups(self.two)), ([2], [1]))
        self.accepted.link.send([Heartbeat(to=2, from_=1, term=3)])
        self.carry()
        self.assertEqual(self.two.news[-1][0], "got")
        self.assertNotIn(SECRET._key, self.said["accepted"] + self.said["dialled"])

    def test_wrong_secret(self) -> None:
        """A node without the secret is refused before its hello is checked."""
        self.pair(SECRET, OTHER)
        self.assertEqual((self.ups(self.one), self.ups(self.two)), ([], []))
        self.assertTrue(self.accepted.closed and self.dialled.closed)
        self.assertEqual((self.one.checked, self.two.checked), ([], []))
        assert self.dialled.link.refusal is not None
        self.assertEqual(self.dialled.link.refusal.code, "secret")

    def is_connected(self, secret: Secret, other: Secret) -> bool:
        self.pair(secret, other)
        return (self.ups(self.one), self.ups(self.two)) == ([2], [1])

    def test_saved_forms(self) -> None:
        """A secret is the same however its file was saved."""
        forms = saved_forms("a secret of\ntwo lines of text\n")
        plain = Secret(forms["plain"].strip())
        for name, data in forms.items():
            self.assertTrue(self.is_connected(plain, Secret.in_file(data)), name)
            self.assertTrue(self.is_connected(Secret.in_file(data), plain), name)
            self.assertFalse(self.is_connected(Secret.in_file(data), OTHER), name)

    def test_a_text_file_gives_the_same_secret_however_it_was_saved(self) -> None:
        plain = Secret(b"a secret of\ntwo lines of text")
        for data in saved_forms("a secret of\ntwo lines of text\n").values():
            self.assertTrue(self.is_connected(plain, Secret.in_file(data)), data)

    def test_random_bytes_are_taken_as_they_are(self) -> None:
        for data in (bytes(range(128, 160)), "eight...".encode("utf-16")):
            self.assertTrue(self.is_connected(Secret(data), Secret.in_file(data)), data)

    def test_only_one_has_one(self) -> None:
        """A node with a secret and one without refuse each other, whichever dialled."""
        for secret, other in ((SECRET, None), (None, SECRET)):
            self.pair(secret, other)
            self.assertEqual((self.ups(self.one), self.ups(self.two)), ([], []))
            for wire in (self.accepted, self.dialled):
                assert wire.link.refusal is not None
                self.assertIn("--peer-secret-file", wire.link.refusal.reason)

    def test_stranger_is_shown_no_proof(self) -> None:
        """The accepting side sends no proof before it has received a valid one."""
        wire = MeshHarness(1, SECRET).accept()
        wire.link.dataReceived(frame(hello(2, nonce=NONCE)))
        (answer,) = wire.hellos()
        self.assertIsInstance(answer, Hello)

    def test_messages_instead_of_a_proof(self) -> None:
        """Sending messages instead of a proof of the secret closes the connection."""
        harness = MeshHarness(1, SECRET)
        wire = harness.accept()
        wire.link.dataReceived(frame(hello(2, nonce=NONCE)))
        wire.say([BEAT])
        self.assertTrue(wire.closed)
        self.assertEqual(harness.news, [])

    def test_large_frame_before_the_proof(self) -> None:
        """The size limit of a hello applies until the proof of the secret is accepted."""
        wire = MeshHarness(1, SECRET).accept()
        wire.link.dataReceived(frame(hello(2, nonce=NONCE)) + (1 << 20).to_bytes(4))
        self.assertTrue(wire.closed)

    def test_real_peer_stays(self) -> None:
        """An impostor does not disconnect the member with the same id."""
        self.pair(SECRET, SECRET)
        for impostor in (hello(2), hello(2, nonce=NONCE)):
            wire = self.one.accept()
            wire.link.dataReceived(frame(impostor) + frame(Proof(bytes(32))))
            self.assertTrue(wire.closed)
        self.assertFalse(self.accepted.closed)
        self.assertEqual(self.one.mesh.connected(), {2})

    def test_replay(self) -> None:
        """A recorded proof of the dialling side is refused."""
        self.pair(SECRET, SECRET)
        wire = self.one.accept()
        wire.link.dataReceived(self.said["dialled"].removeprefix(MAGIC))
        self.assertTrue(wire.closed)
        assert wire.link.refusal is not None
        self.assertEqual(wire.link.refusal.code, "secret")

    def test_replay_of_the_accepting_side(self) -> None:
        """A recorded proof of the accepting side is refused."""
        self.pair(SECRET, SECRET)
        fresh = MeshHarness(2, SECRET)
        fresh.mesh.add_seed("10.0.0.1:1")
        wire = fresh.succeed()
        wire.link.dataReceived(self.said["accepted"])
        self.assertTrue(wire.closed)
        self.assertEqual(self.ups(fresh), [])

    def test_reflection(self) -> None:
        """A node refuses its own messages when they are reflected."""
        harness = MeshHarness(1, SECRET)
        harness.mesh.add_seed("10.0.0.2:1")
        wire = harness.succeed()
        while wire.transport.value() and not wire.closed:
            data = wire.transport.value()
            wire.transport.clear()
            wire.link.dataReceived(data.removeprefix(MAGIC))
        self.assertTrue(wire.closed)
        self.assertEqual((harness.news, harness.checked), ([], []))

    def test_reflection_by_way_of_another_connection(self) -> None:
        """A proof of one side is not valid for the other side."""
        harness = MeshHarness(1, SECRET)
        harness.mesh.add_seed("10.0.0.2:1")
        dialled, accepted = harness.succeed(), harness.accept()
        mine = dialled.transport.value().removeprefix(MAGIC)
        accepted.link.dataReceived(mine)  # its own hello, as if another node had dialled
        dialled.link.dataReceived(accepted.transport.value())
        proof = dialled.frames()[-1]
        accepted.link.dataReceived(encode_frame(proof, LIMIT))
        answer = accepted.frames()
        # Only now do both ends know whom they met: this node itself, which it does not talk to.
        self.assertEqual(harness.checked, [1])
        self.assertEqual(len(answer), 2)

    def test_proofs_differ(self) -> None:
        """A proof depends on the secret, the side and every byte of both hellos."""
        proof = SECRET.prove("dialled", b"a", b"b")
        for other in (
            OTHER.prove("dialled", b"a", b"b"),
            SECRET.prove("accepted", b"a", b"b"),
            SECRET.prove("dialled", b"b", b"a"),
            SECRET.prove("dialled", b"ab", b""),
        ):
            self.assertNotEqual(proof, other)
        self.assertTrue(SECRET.is_proven_by(proof, "dialled", b"a", b"b"))

    def test_secret_that_can_be_guessed(self) -> None:
        """Short secrets are refused, and the representation contains no secret."""
        self.assertRaises(ValueError, Secret, b"x" * 15)
        self.assertNotIn("thirty-two", repr(SECRET))

    def test_being_refused_after_the_proof(self) -> None:
        """An authenticated node that is refused receives the reason."""
        self.one = MeshHarness(1, SECRET)
        self.one.refusal = HelloRefused("cluster", "another cluster")
        self.two = MeshHarness(2, SECRET)
        self.two.mesh.add_seed("10.0.0.1:1")
        self.accepted, self.dialled = self.one.accept(), self.two.succeed()
        self.said = {"accepted": b"", "dialled": b""}
        self.carry()
        self.assertEqual(self.dialled.link.refusal, self.one.refusal)
        self.assertEqual((self.ups(self.one), self.ups(self.two)), ([], []))


class ComplaintTests(SynchronousTestCase):
    """Log messages that strangers can cause."""

    def test_flood_of_nonsense(self) -> None:
        """A thousand invalid hellos from one address cause one line in the log."""
        harness = MeshHarness()
        lines: list[str] = []
        self.patch(harness.mesh.log, "warn", lambda text, **fields: lines.append(text))
        for _ in range(1000):
            Wire(harness.mesh.factory.buildProtocol(None)).link.dataReceived(bytes(4))  # type: ignore[arg-type]
        self.assertEqual(len(lines), 1)
        harness.clock.pump([60] * 11)
        harness.accept().link.dataReceived(bytes(4))
        self.assertEqual(len(lines), 2)
