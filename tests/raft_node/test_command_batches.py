"""Commands that wait for their answers."""

from collections.abc import Callable, Sequence
from typing import Any

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    invariant,
    rule,
    run_state_machine_as_test,
)
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.selection import property_test
from tests.support.commands import cas, get, put, value, values
from tests.support.memory_state import MemoryState
from tests.support.properties import examples
from uring.core.keyspace.batch_deduplication import WINDOW
from uring.core.keyspace.commands import Command, Grant, Once, Put, PutResult, Result
from uring.core.keyspace.entry_encoding import Proposal, decode, encode, encode_commands
from uring.core.keyspace.keys import AUTH, auth_revision
from uring.core.keyspace.limits import COMMAND_BYTES_MAX, VALUE_BYTES_MAX
from uring.core.keyspace.records import CLIENT
from uring.core.keyspace.state_machine import Applied, StateMachine
from uring.errors import (
    BadRequest,
    DiskFull,
    Forbidden,
    OutcomeUnknown,
    Overloaded,
    Unavailable,
    UringError,
)
from uring.raft_node.requests.command_batches import (
    BATCH_BYTES_MAX,
    BATCH_COMMANDS_MAX,
    CommandBatches,
)
from uring.raft_node.settings import NodeSettings


def command_batches(
    clock: Clock, limit_commands: int = 100_000, limit_bytes: int = 1 << 30
) -> CommandBatches:
    """Return what node 1 has in its second life, with timeouts of 5 seconds."""
    settings = NodeSettings(
        node_id=1,
        address="127.0.0.1:8081",
        version="0",
        cluster_version=1,
        request_timeout=5.0,
        waiting_commands=limit_commands,
        waiting_bytes=limit_bytes,
    )
    return CommandBatches(settings, 2, clock.seconds)


def change_tokens(machine: StateMachine, state: MemoryState) -> int:
    """Let another node have changed the tokens; return their revision."""
    revision = auth_revision(state)
    batch = Proposal(9, 1, revision + 1, 1, [Put(AUTH, b"")], revision)
    machine.apply(state, 1, encode(batch))
    return auth_revision(state)


class ProposalsTestCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.batches = command_batches(self.clock)
        self.state_machine = StateMachine()
        self.state = MemoryState()
        self.told: list[Result | UringError] = []

    def add(self, *commands: Command) -> None:
        for command in commands:
            self.batches.add([command], self.told.extend)

    def take(self) -> tuple[int, bytes]:
        taken = self.batches.next_batch()
        assert taken is not None
        return taken

    def apply(self, data: bytes) -> None:
        self.batches.resolve(self.state_machine.apply(self.state, 1, data))

    def read(self, key: str) -> str | None:
        return value(self.state_machine.query(self.state, get(key)))

    def only(self) -> Result | UringError:
        """Return the one thing that has been told."""
        self.assertEqual(len(self.told), 1)
        return self.told[0]


class BatchTests(ProposalsTestCase):
    def test_one_batch(self) -> None:
        """All commands that were gathered make one batch, and each gets its own result."""
        self.add(put("a", "1"), put("a", "2"), put("b", "3"))
        sequence, data = self.take()
        self.assertIsNone(self.batches.next_batch())
        self.assertEqual(self.told, [])
        self.apply(data)
        self.assertEqual(values(self.told), [None, "1", None])
        proposal = decode(data)
        self.assertEqual((proposal.proposer, proposal.incarnation), (1, 2))
        self.assertEqual((proposal.sequence, sequence), (1, 1))
        self.assertEqual((self.batches.waiting, self.batches.waiting_bytes), (0, 0))

    def test_together(self) -> None:
        """Commands that come together are answered together, among others in their order."""
        answers: list[Sequence[Any]] = []
        self.add(put("a", "1"))
        self.batches.add([put("a", "2"), put("b", "3")], answers.append)
        self.add(put("b", "4"))
        self.assertEqual(self.batches.waiting, 4)
        _, data = self.take()
        self.assertEqual(len(decode(data).commands), 4)
        self.apply(data)
        self.assertEqual([values(each) for each in answers], [["1", None]])
        self.assertEqual(values(self.told), [None, "3"])
        self.assertEqual((self.batches.waiting, self.batches.waiting_bytes), (0, 0))
        self.batches.add([put("a", "5")] * 2, answers.append)
        self.take()
        self.batches.add([put("a", "6")] * 3, answers.append)
        self.batches.fail_all("over")
        codes = [[answer.code for answer in each] for each in answers[1:]]
        self.assertEqual(codes, [[Unavailable.code] * 3, [OutcomeUnknown.code] * 2])

    def test_not_all_together(self) -> None:
        """Where not all of them can be taken, those that can be are; all are answered together."""
        self.batches = command_batches(self.clock, limit_commands=3)
        answers: list[Any] = []
        self.batches.add([put("a", "1"), Grant(2**70)], answers.extend)
        self.batches.add([put("b", "2"), put("c", "3"), put("d", "4")], answers.extend)
        _, data = self.take()
        self.apply(data)
        kinds = [PutResult, BadRequest, PutResult, PutResult, Overloaded]
        self.assertEqual([type(answer) for answer in answers], kinds)
        self.assertEqual(self.read("c"), "3")

    def test_too_many_together(self) -> None:
        """Commands that do not fit into one batch are divided among several."""
        answers: list[Any] = []
        self.batches.add([put("a", "1")] * (BATCH_COMMANDS_MAX + 1), answers.extend)
        self.batches.add([put("a", "x" * (BATCH_BYTES_MAX // 3))] * 4, answers.extend)
        while (taken := self.batches.next_batch()) is not None:
            self.apply(taken[1])
        self.assertEqual(len(answers), BATCH_COMMANDS_MAX + 5)
        self.assertEqual((self.batches.waiting, self.batches.waiting_bytes), (0, 0))

    def test_nothing(self) -> None:
        """Without commands there is no batch."""
        self.assertIsNone(self.batches.next_batch())

    def test_bytes_of_a_batch(self) -> None:
        """A batch ends before it passes its bytes; a command that has more goes alone."""
        third = "x" * (BATCH_BYTES_MAX // 3)
        whole = "x" * VALUE_BYTES_MAX
        self.add(
            put("a", third), put("b", third), put("c", third), cas("d", whole, whole), put("e", "")
        )
        batches = []
        while (taken := self.batches.next_batch()) is not None:
            batches.append(decode(taken[1]).commands)
            self.apply(taken[1])
        self.assertEqual([len(batch) for batch in batches], [2, 1, 1, 1])
        self.assertEqual(len(self.told), 5)

    def test_commands_of_a_batch(self) -> None:
        """A batch holds a bounded number of commands; the rest follows in the next, in order."""
        self.add(*(put("a", str(number)) for number in range(BATCH_COMMANDS_MAX + 5)))
        first, second = decode(self.take()[1]), decode(self.take()[1])
        self.assertIsNone(self.batches.next_batch())
        self.assertEqual((len(first.commands), len(second.commands)), (BATCH_COMMANDS_MAX, 5))
        commands = [*first.commands, *second.commands]
        self.assertEqual(commands, [put("a", str(each)) for each in range(BATCH_COMMANDS_MAX + 5)])

    def test_floor(self) -> None:
        """The floor of a batch is the oldest sequence that still waits."""
        self.add(put("a", "1"))
        _, first = self.take()
        self.add(put("a", "2"))
        _, second = self.take()
        self.assertEqual(decode(second).floor, 1)
        self.apply(first)
        self.add(put("a", "3"))
        self.assertEqual(decode(self.take()[1]).floor, 2)
        self.apply(second)
        self.batches.fail_all("test")
        self.add(put("a", "4"))
        self.assertEqual(decode(self.take()[1]).floor, 4)

    def test_window(self) -> None:
        """No more batches are under way than the machines can tell apart; commands wait instead."""
        batches = []
        for number in range(WINDOW + 3):
            self.add(put("a", str(number)))
            if (taken := self.batches.next_batch()) is not None:
                batches.append(taken[1])
        self.assertEqual((len(batches), self.batches.waiting), (WINDOW, WINDOW + 3))
        for data in reversed(batches):
            self.apply(data)
        self.assertEqual(len(self.told), WINDOW)
        self.assertEqual(values(self.told).count(None), 1)  # none was taken for a duplicate
        _, rest = self.take()
        self.apply(rest)
        self.assertEqual(len(self.told), WINDOW + 3)


class BoundsTests(ProposalsTestCase):
    def test_commands(self) -> None:
        """Beyond its number of commands one more is told Overloaded, until others are answered."""
        self.batches = command_batches(self.clock, limit_commands=2)
        self.add(put("a", "1"), put("b", "1"), put("c", "1"))
        self.assertIsInstance(self.only(), Overloaded)
        _, data = self.take()
        self.add(put("d", "1"))
        self.assertIsInstance(self.told[1], Overloaded)
        self.apply(data)
        self.add(put("e", "1"))
        self.assertEqual(len(self.told), 4)
        self.assertEqual(self.batches.waiting, 1)

    def test_bytes(self) -> None:
        """Bytes are bounded as they are encoded, not by characters."""
        command = put("k", "é" * 100)
        self.batches = command_batches(self.clock, limit_bytes=2 * len(encode_commands((command,))))
        self.add(command, command, command)
        self.assertIsInstance(self.only(), Overloaded)
        self.assertEqual(self.batches.waiting, 2)

    def test_not_encodable(self) -> None:
        """A command that cannot be encoded is refused alone, and the batch goes on without it."""
        self.add(put("a", "1"), Once("\ud800", put("a", "2")), Grant(2**70), put("b", "1"))
        self.assertEqual([type(each) for each in self.told], [BadRequest, BadRequest])
        self.assertEqual(decode(self.take()[1]).commands, [put("a", "1"), put("b", "1")])

    def test_too_large(self) -> None:
        """A command larger than any valid one is refused."""
        self.add(put("a", "x" * COMMAND_BYTES_MAX))
        self.assertIsInstance(self.only(), BadRequest)


class ResolveTests(ProposalsTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.add(put("a", "1"))
        self.sequence, self.data = self.take()

    def test_not_ours(self) -> None:
        """Results of another node, or of an earlier life of this one, answer nobody."""
        for name in ((2, 2), (1, 1)):
            applied = self.state_machine.apply(MemoryState(), 1, self.data)
            foreign = Applied(*name, applied.sequence, applied.results)
            self.batches.resolve(foreign)
        self.assertEqual(self.told, [])
        self.apply(self.data)
        self.assertEqual(values(self.told), [None])

    def test_twice(self) -> None:
        """A batch that comes through the log twice is answered once, by the first."""
        self.apply(self.data)
        self.apply(self.data)
        self.assertEqual(values(self.told), [None])

    def test_answer_lost(self) -> None:
        """A batch that was applied where this node did not see it has an unknown outcome."""
        self.state_machine.apply(self.state, 1, self.data)
        self.apply(self.data)
        self.assertIsInstance(self.only(), OutcomeUnknown)

    def test_other_number_of_results(self) -> None:
        """A batch under our name that is not ours does not answer some and leave others."""
        applied = self.state_machine.apply(self.state, 1, self.data)
        assert applied.results is not None
        self.batches.resolve(Applied(1, 2, self.sequence, applied.results * 2))
        self.assertIsInstance(self.only(), OutcomeUnknown)

    def test_failing_callback(self) -> None:
        """A callback that raises is logged and hurts no other."""
        self.told.clear()
        self.batches.add([put("b", "1")], lambda result: 1 // 0)  # type: ignore[arg-type, return-value]
        self.add(put("c", "1"))
        self.apply(self.take()[1])
        self.assertEqual(values(self.told), [None])
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)

    def test_callback_adds(self) -> None:
        """A callback may add the next command."""
        self.batches.add([put("b", "1")], lambda result: self.add(put("c", "1")))
        self.apply(self.take()[1])
        self.apply(self.take()[1])
        self.assertEqual(self.read("c"), "1")


class RefuseTests(ProposalsTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.add(put("a", "1"))
        self.sequence, self.data = self.take()

    def test_definite(self) -> None:
        """A batch that was not accepted is answered with the reason, and forgotten."""
        error = DiskFull("no space")
        self.batches.refuse(self.sequence, error)
        self.assertIs(self.only(), error)
        self.assertEqual((self.batches.waiting, self.batches.unresolved()), (0, []))

    def test_proposed_before(self) -> None:
        """A refusal of a second copy is no answer: the first may have been accepted."""
        self.batches.unresolved()
        self.batches.refuse(self.sequence, Overloaded("full"))
        self.assertEqual(self.told, [])
        self.apply(self.data)
        self.assertEqual(values(self.told), [None])

    def test_unknown(self) -> None:
        """A refusal of what does not wait is ignored."""
        self.batches.refuse(99, Overloaded("full"))
        self.assertEqual(self.batches.waiting, 1)


class UnresolvedTests(ProposalsTestCase):
    def test_same_bytes(self) -> None:
        """Unanswered batches are proposed again unchanged, in order, and apply once."""
        self.add(put("a", "1"))
        first = self.take()
        self.add(put("a", "2"))
        second = self.take()
        self.assertEqual(self.batches.unresolved(), [first, second])
        for _, data in (first, first, second, first):
            self.apply(data)
        self.assertEqual(values(self.told), [None, "1"])
        self.assertEqual(self.batches.unresolved(), [])

    def test_older_than(self) -> None:
        """Only what was last proposed long enough ago is proposed again."""
        self.add(put("a", "1"))
        first = self.take()
        self.clock.advance(1)
        self.add(put("a", "2"))
        self.take()
        self.assertEqual(self.batches.unresolved(older_than=1.0), [first])
        self.assertEqual(self.batches.unresolved(older_than=1.0), [])


class SweepTests(ProposalsTestCase):
    def test_proposed(self) -> None:
        """After the timeout the outcome of a batch is unknown, and it is not proposed again."""
        self.add(put("a", "1"))
        self.take()
        self.clock.advance(4.9)
        self.batches.tick()
        self.assertEqual(self.told, [])
        self.clock.advance(0.1)
        self.batches.tick()
        error = self.only()
        assert isinstance(error, OutcomeUnknown)
        self.assertFalse(error.definite)
        self.assertEqual((self.batches.unresolved(), self.batches.waiting), ([], 0))

    def test_gathered(self) -> None:
        """A command that was never proposed gets a definite error."""
        self.add(put("a", "1"))
        self.clock.advance(5)
        self.batches.tick()
        error = self.only()
        assert isinstance(error, Unavailable)
        self.assertTrue(error.definite)
        self.assertIsNone(self.batches.next_batch())
        self.assertEqual(self.batches.waiting_bytes, 0)

    def test_waited_before_it_was_proposed(self) -> None:
        """A command that waited for long is not kept waiting by those that came after it."""
        self.add(put("a", "1"))
        self.clock.advance(4)
        self.add(put("b", "1"))
        while self.batches.next_batch() is not None:
            pass
        self.clock.advance(1)
        self.batches.tick()
        self.assertIsInstance(self.only(), OutcomeUnknown)
        self.clock.advance(4)
        self.batches.tick()
        self.assertEqual(len(self.told), 2)

    def test_applied_late(self) -> None:
        """A batch that applies after its timeout answers nobody a second time."""
        self.add(put("a", "1"))
        _, data = self.take()
        self.clock.advance(5)
        self.batches.tick()
        self.apply(data)
        self.apply(data)
        self.assertEqual(len(self.told), 1)
        self.assertEqual(self.state_machine.revision(self.state), 2)

    def test_too_late(self) -> None:
        """A batch given up does not apply once a later batch has been applied."""
        self.add(put("a", "1"))
        _, late = self.take()
        self.clock.advance(5)
        self.batches.tick()
        self.add(put("a", "2"))
        self.apply(self.take()[1])
        self.apply(late)
        self.assertEqual(self.read("a"), "2")


class FailAllTests(ProposalsTestCase):
    def test_both_kinds(self) -> None:
        """At the end what was proposed has an unknown outcome, and what was not, none."""
        self.add(put("a", "1"))
        self.take()
        self.add(put("b", "1"))
        self.batches.fail_all("the node is stopping")
        self.assertEqual([type(each) for each in self.told], [Unavailable, OutcomeUnknown])
        self.assertTrue(all("the node is stopping" in str(each) for each in self.told))
        self.assertEqual((self.batches.waiting, self.batches.waiting_bytes), (0, 0))


class TokensTests(ProposalsTestCase):
    """Commands that were checked against other tokens than the present ones."""

    def setUp(self) -> None:
        super().setUp()
        self.checked: list[Command] = []
        self.answers: dict[str, list[Result | UringError]] = {}

    def check(self, commands: Sequence[Any]) -> list[UringError | None]:
        """Allow nothing but keys that begin with p/."""
        self.checked.extend(commands)
        return [
            None if each.key.startswith(CLIENT + b"p/") else Forbidden("no") for each in commands
        ]

    def put(self, *keys: str) -> None:
        commands = [put(key, "1") for key in keys]
        self.batches.add(
            commands, lambda found: self.answers.update({keys[0]: list(found)}), self.check
        )

    def change_tokens(self) -> None:
        """Let another node have added a token."""
        self.batches.tokens_changed(change_tokens(self.state_machine, self.state))

    def test_checked_again(self) -> None:
        """A batch that was refused is checked: some commands fail, the others are repeated."""
        self.put("p/a", "q/a", "p/b")
        self.add(put("q/own", "1"))  # a command of the node itself needs no token
        self.put("q/c")
        _, data = self.take()
        self.assertEqual(self.checked, [])
        self.change_tokens()
        self.clock.advance(0.1)
        self.put("p/later")
        self.assertIsNone(self.batches.next_batch())  # it waits for those that came before
        self.apply(data)
        self.assertEqual([type(each) for each in self.answers["q/c"]], [Forbidden])
        _, again = self.take()
        self.assertEqual(
            decode(again).commands, [put(key, "1") for key in ("p/a", "p/b", "q/own", "p/later")]
        )
        self.apply(data)  # which comes through the log twice
        self.apply(again)
        kinds = [type(each) for each in self.answers["p/a"]]
        self.assertEqual(kinds, [PutResult, Forbidden, PutResult])
        self.assertEqual(values(self.told), [None])
        self.assertEqual((self.batches.waiting, self.batches.waiting_bytes), (0, 0))

    def test_not_proposed_yet(self) -> None:
        """Queued commands are checked again when the tokens change."""
        self.put("p/a")
        self.put("q/a", "q/b")
        self.change_tokens()
        self.assertEqual([type(each) for each in self.answers["q/a"]], [Forbidden] * 2)
        self.apply(self.take()[1])
        self.assertEqual(values(self.answers["p/a"]), [None])
        self.assertEqual((self.batches.waiting, self.batches.waiting_bytes), (0, 0))

    def test_refused_client_asks_again(self) -> None:
        """A client that is refused when the tokens change may send its next command at once."""
        self.batches.add([put("q/a", "1")], lambda result: self.put("p/next"), self.check)
        self.put("p/a")
        self.change_tokens()
        _, data = self.take()
        self.assertEqual(decode(data).commands, [put("p/a", "1"), put("p/next", "1")])


class Journey(RuleBasedStateMachine):
    """Commands through a log that repeats, delays and loses batches, while time passes."""

    def __init__(self) -> None:
        super().__init__()
        self.clock = Clock()
        self.batches = command_batches(self.clock)
        self.state_machine = StateMachine()
        self.state = MemoryState()
        self.told: dict[int, list[Result | UringError]] = {}
        self.network: list[bytes] = []
        self.token_changes = 0

    def callback(self, number: int) -> Callable[[Sequence[Result | UringError]], None]:
        return self.told.setdefault(number, []).extend

    @rule(count=st.integers(1, 3))
    def add(self, count: int) -> None:
        for number in range(len(self.told), len(self.told) + count):
            self.batches.add([put(str(number), "x")], self.callback(number), self.check)

    def check(self, commands: Sequence[Any]) -> list[UringError | None]:
        return [Forbidden("no") if int(each.key[1:]) % 5 == 0 else None for each in commands]

    @rule()
    def change_tokens(self) -> None:
        self.token_changes += 1
        self.batches.tokens_changed(change_tokens(self.state_machine, self.state))

    @rule(accepted=st.booleans())
    def take(self, accepted: bool) -> None:
        while (taken := self.batches.next_batch()) is not None:
            if accepted:
                self.network.append(taken[1])
            else:
                self.batches.refuse(taken[0], Overloaded("full"))

    @rule()
    def repeat(self) -> None:
        self.network.extend(data for _, data in self.batches.unresolved())

    @rule(data=st.data())
    def lose(self, data: st.DataObject) -> None:
        if self.network:
            self.network.pop(data.draw(st.integers(0, len(self.network) - 1)))

    @rule(data=st.data())
    def apply(self, data: st.DataObject) -> None:
        if self.network:
            entry = self.network.pop(data.draw(st.integers(0, len(self.network) - 1)))
            self.batches.resolve(self.state_machine.apply(self.state, 1, entry))

    @rule(seconds=st.sampled_from([0.5, 2.5]))
    def wait(self, seconds: float) -> None:
        self.clock.advance(seconds)
        self.batches.tick()

    @invariant()
    def told_the_truth_once(self) -> None:
        """Answered once; a result means applied, a definite error means never applied."""
        unanswered = 0
        for number, answers in self.told.items():
            assert len(answers) <= 1
            unanswered += not answers
            stored = bool(self.state_machine.query(self.state, get(str(number))).items)
            for answer in answers:
                if isinstance(answer, UringError):
                    assert not (answer.definite and stored)
                else:
                    # Each key is put by one command: had it applied twice, it would find itself.
                    assert value(answer) is None and stored
        changes = len(list(self.state.iterate(CLIENT))) + self.token_changes
        assert self.state_machine.revision(self.state) == 1 + changes
        assert self.batches.waiting == unanswered


class JourneyTests(SynchronousTestCase):
    @property_test
    def test_any_journey(self) -> None:
        """However batches are lost, repeated and delayed, each applies at most once and no client
        is told what is not so.
        """
        run_state_machine_as_test(
            Journey,
            settings=settings(max_examples=examples(60), stateful_step_count=50, deadline=None),
        )
