"""Batches of commands as bytes."""

from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from uring.core.keyspace.commands import (
    Command,
    Compare,
    DeleteRange,
    Expire,
    Grant,
    Once,
    Put,
    Range,
    Txn,
)
from uring.core.keyspace.entry_encoding import (
    Proposal,
    ProposalError,
    decode,
    decode_commands,
    encode,
    encode_commands,
    join,
)

A = b"ka"
COMMANDS: list[Command] = [
    Put(A, b"1"),
    Put(A, None, -1),
    DeleteRange(b"k", b"l"),
    Txn((Compare(A, "value", "=", b"1"),), (Put(A, b"2"), Txn((), (Range(A),))), label="cas"),
    Grant(5000, 7),
    Expire(7, 1),
    Once("once", Put(A, b"3")),
]


class ProposalTests(SynchronousTestCase):
    def test_round_trip(self) -> None:
        """Each kind of command survives encoding and decoding."""
        proposal = Proposal(3, 5, 7, 6, COMMANDS)
        self.assertEqual(decode(encode(proposal)), proposal)

    @slow
    def test_joined(self) -> None:
        """Commands that were encoded apart or together make the same bytes."""
        for count in (1, 7, 15, 16, 100, 1 << 16):
            commands = (COMMANDS * (count // len(COMMANDS) + 1))[:count]
            apart = [encode_commands((command,)) for command in commands]
            half = [
                encode_commands(commands[: count // 2]),
                encode_commands(commands[count // 2 :]),
            ]
            for parts in (apart, half, [encode_commands(commands)]):
                joined = join(3, 5, 7, 6, count, parts, 300)
                self.assertEqual(joined, encode(Proposal(3, 5, 7, 6, commands, 300)))
            self.assertEqual(decode_commands(count, encode_commands(commands)), commands)

    def test_undecodable(self) -> None:
        """Whatever is no proposal raises ProposalError and nothing else."""
        good = encode(Proposal(1, 1, 1, 1, [Put(A, b"v")]))
        deep = b"\x91" * 100_000 + b"\xc0"
        for data in (
            b"",
            b"\xc0",
            b"\xc1",
            good[:-1],
            good + b"\x00",
            b"\x96" + good[1:] + b"\x00",
            good.replace(b"\xa1P", b"\xa1Q"),
            good.replace(b"\xc4\x02ka", b"\x01"),
            b"\x95\x01\x01\x01\x01\xdd\xff\xff\xff\xff",
            b"\xdd\xff\xff\xff\xff",
            deep,
            b"\x96\x01\x01\x01\x01\x90" + deep,
            b"\x95\x01\x01\x01\x01" + deep,
        ):
            self.assertRaises(ProposalError, decode, data)

    def test_unknown_fields(self) -> None:
        """A command with an unknown field is refused as a whole."""
        more = b"\x95\x01\x01\x01\x01\x91\x95\xa1P\xc4\x02ka\xc4\x01v\x00" + b"\x91" * 50 + b"\xc0"
        self.assertRaises(ProposalError, decode, more)

    def test_not_encodable(self) -> None:
        """Integers with more than 64 bits are refused."""
        cases: list[list[Command]] = [[Grant(2**64)], [Put(A, b"v"), Grant(2**64)]]
        for commands in cases:
            self.assertRaises(ProposalError, encode_commands, commands)
            self.assertRaises(ProposalError, encode, Proposal(1, 1, 1, 1, commands))
