"""Converts access tokens, which format 1 stores as one record per token."""

import msgspec
from attrs import define, field

from uring.core.auth.tokens import RECOVERED, Token
from uring.core.keyspace.keys import AUTH, AUTH_REVISION
from uring.raft_node.format1.commands import (
    AddToken,
    RecoverToken,
    RemoveToken,
    TokenCommand,
    has_size,
)
from uring.raft_node.format1.keyspace import Keyspace
from uring.raft_node.format1.writes import KEY_BYTES_MAX

_TOKENS_MAX = 1024
_PREFIXES_MAX = 16
_NAME_BYTES_MAX = 255
_RECORD = msgspec.msgpack.Decoder(tuple[bytes, str, tuple[str, ...], str, int])


@define
class Tokens:
    _keyspace: Keyspace
    _tokens: dict[str, Token] = field(factory=dict, init=False)

    def load(self, token_id: str, value: bytes) -> None:
        self._tokens[token_id] = Token(token_id, *_RECORD.decode(value))

    def apply(self, command: TokenCommand) -> None:
        revision = self._keyspace.revision
        match command:
            case AddToken() if self._may_add(command):
                fields = (command.digest, command.role, command.prefixes, command.name)
                self._tokens[command.id] = Token(command.id, *fields, revision)
            case RemoveToken() if self._may_remove(command):
                del self._tokens[command.id]
            case RecoverToken():
                token = Token(command.id, command.digest, "admin", (), RECOVERED, revision)
                self._tokens.setdefault(command.id, token)

    def _admins(self) -> set[str]:
        return {token.id for token in self._tokens.values() if token.role == "admin"}

    def _may_add(self, command: AddToken) -> bool:
        is_admin = command.role == "admin"
        return (
            (command.by in self._admins() if self._tokens else is_admin)
            and command.id not in self._tokens
            and len(self._tokens) < _TOKENS_MAX
            and len(command.prefixes) <= (0 if is_admin else _PREFIXES_MAX)
            and all(has_size(prefix, KEY_BYTES_MAX) for prefix in command.prefixes)
            and len(command.name.encode()) <= _NAME_BYTES_MAX
        )

    def _may_remove(self, command: RemoveToken) -> bool:
        admins = self._admins()
        leaves_no_admin = admins == {command.id} and len(self._tokens) > 1
        return command.id in self._tokens and command.by in admins and not leaves_no_admin

    def store(self) -> None:
        """Write all tokens into the single key that the current format uses for them."""
        if self._tokens:
            tokens = sorted(self._tokens.values(), key=lambda token: (token.created, token.id))
            revision = self._keyspace.revision
            self._keyspace.create(AUTH, msgspec.msgpack.encode(tokens), revision)
            self._keyspace.records.put(AUTH_REVISION, revision.to_bytes(8))
