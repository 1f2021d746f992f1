"""Stores and verifies access tokens.

All tokens are stored in the value of a single key, AUTH.  A token has the form "ID.SECRET", and
only the secret's SHA-256 is stored.  A slow password hash is unnecessary, because a secret of 256
random bits cannot be guessed.

A client certificate's role is stored as a token with the certificate's name and an empty digest.
Releases without certificate support can preserve, list and remove such a token, but never accept a
secret for it, because no SHA-256 is empty.  Marking these tokens with an extra field would be
unsafe, because those releases drop unknown fields when they rewrite AUTH.

Each batch in the Raft log records the revision of AUTH that its commands were authorized against.
If the tokens have changed since that revision, the batch has no effect.

In cluster version 1, clients could overwrite AUTH, so its value may be undecodable.  That value is
ignored, and the previous tokens stay valid.  If the previous tokens are no longer in the change
history, nobody has access until ``uring recover --admin-token`` adds a token.
"""

import hashlib
import hmac
import re
import secrets
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from typing import Literal, get_args

import msgspec
from attrs import define, field
from msgspec import Struct
from msgspec.structs import replace
from twisted.internet.defer import Deferred

from uring.core.keyspace.commands import Compare, Put, Range, RangeResult, Txn
from uring.core.keyspace.keys import AUTH, auth_revision
from uring.core.keyspace.limits import KEY_BYTES_MAX, VALUE_BYTES_MAX
from uring.core.keyspace.records import KeyValue
from uring.core.keyspace.state import Readable
from uring.errors import BadRequest, Conflict, NotFound

Role = Literal["read", "write", "admin"]
ROLES = get_args(Role)
TOKENS_MAX = 1024
"""The maximum number of tokens.  It is limited because every node keeps them all in memory."""
PREFIXES_MAX = 16
NAME_BYTES_MAX = 255
UNKNOWN_ID = 'the token does not exist; pass its ID, which "uring token list" shows'
RETRIES_MAX = 100
"""The maximum number of requests that are retried per tick while they wait for a leader.  This many
retries take about 10 ms.  Retrying all requests at once could block the node for so long that no
election succeeds."""
NO_SECRET = b""
"""Stored instead of a digest when a client certificate identifies the client."""
TEXT_BYTES_MAX = 256
"""Tokens longer than this are rejected without being hashed.  Valid tokens have 60 bytes."""
INITIAL = "initial"
"""The name given to the token that is passed with --initial-token."""
RECOVERED = "recovered"
"""The name given to an admin token that is added on a node's machine, to regain access."""
DAMAGED = "the stored tokens are damaged; run `uring recover --admin-token` on a node's machine"
type RecordBefore = Callable[[bytes, int], bytes | None]
"""Looks up a key's previous record.  See :func:`uring.core.keyspace.history.record_before`."""
_ID = re.compile(r"[0-9a-f]{16}")


class Token(Struct, frozen=True, array_like=True):
    id: str
    digest: bytes
    role: str
    prefixes: tuple[str, ...] = ()
    """The key prefixes that the token may access.  If empty, it may access all keys."""
    name: str = ""
    created: int = 0
    """The keyspace revision at which the token was added."""

    @property
    def is_certificate(self) -> bool:
        """Whether clients authenticate with a certificate for ``name`` instead of a secret."""
        return self.digest == NO_SECRET


QUERY = Range(AUTH)
"""The query that reads the stored tokens.  The functions below take its result as ``found``."""


def load(found: RangeResult, presumed: tuple[Token, ...] = ()) -> tuple[Token, ...]:
    """Return the stored tokens, or ``presumed`` if the cluster has never stored any."""
    return decode(found.items[0].value) if found.items else presumed


@lru_cache(maxsize=1)
def decode(value: bytes) -> tuple[Token, ...]:
    """Decode the value of the AUTH key.  Raise Conflict if it is damaged.

    Each change rewrites all tokens, so the caches keep it from decoding the unchanged ones again.
    """
    try:
        parts = msgspec.msgpack.decode(value, type=list[msgspec.Raw])
        return tuple(map(_decode_token, map(bytes, parts)))
    except msgspec.MsgspecError, ValueError, RecursionError:
        raise Conflict(DAMAGED) from None


@lru_cache(maxsize=2 * TOKENS_MAX)
def _decode_token(part: bytes) -> Token:
    token = msgspec.msgpack.decode(part, type=Token)
    if token.role not in ROLES:
        raise Conflict(DAMAGED)
    return token


def _last_valid(record: bytes | None, before: RecordBefore) -> tuple[Token, ...] | None:
    """Return the most recent version of the tokens that can be decoded.

    Start at ``record``, and go back through the change history.  Return None if the search reaches
    a version that has been compacted.
    """
    while record:
        item = KeyValue(AUTH, record)
        with suppress(Conflict):
            return decode(item.value)
        record = b"" if item.version == 1 else before(AUTH, item.mod_revision)
    return None if record is None else ()


def _store(found: RangeResult, tokens: tuple[Token, ...]) -> Txn:
    revision = found.items[0].mod_revision if found.items else 0
    value = msgspec.msgpack.encode(tokens)
    if len(value) > VALUE_BYTES_MAX:
        raise Conflict(
            f"all tokens together can have at most {VALUE_BYTES_MAX} bytes; remove some, or give "
            "them fewer or shorter prefixes"
        )
    return Txn((Compare(AUTH, "mod", "=", revision),), (Put(AUTH, value),))


def add(
    found: RangeResult,
    token: Token,
    certificate: str | None = None,
    presumed: tuple[Token, ...] = (),
) -> Txn:
    """Return the transaction that adds a token.  The first token must have the admin role.

    ``certificate`` is the name in the requesting client's certificate, if it has one.
    """
    _check(token)
    tokens = load(found, presumed)
    if len(tokens) >= TOKENS_MAX:
        raise Conflict(f"there are already {TOKENS_MAX} tokens, the maximum; remove some")
    if any(each.id == token.id for each in tokens):
        raise Conflict("a token with this id already exists; try again")
    for each in tokens:
        if each.name == token.name and token.is_certificate and each.is_certificate:
            raise Conflict(
                f"the certificate {token.name!r} already has the role {each.role}; remove the "
                f"token {each.id} first"
            )
    if not tokens and token.role != "admin":
        raise Conflict(
            "the first token must have the role admin, because only such a token can add others"
        )
    if not tokens and token.is_certificate and token.name != certificate:
        raise Conflict(
            f"only a client with the certificate {token.name!r} can make it the first token, "
            "because all others lose their access; add an admin token with a secret first"
        )
    return _store(found, (*tokens, replace(token, created=found.revision)))


def added(txn: Txn) -> Token:
    """Return the new token in a transaction that :func:`add` built."""
    put = txn.then[0]
    assert isinstance(put, Put) and put.value is not None
    return decode(put.value)[-1]


def recover(found: RangeResult, token: Token) -> Txn:
    """Return the transaction that adds an admin token, to regain access to a cluster.

    Unlike :func:`add`, this checks no limits and overwrites a damaged token list.  The transaction
    is safe to retry.
    """
    others = []
    with suppress(Conflict):
        others = [each for each in load(found) if each.id != token.id]
    return _store(found, (*others, replace(token, created=found.revision)))


def add_initial(found: RangeResult, token: Token) -> Txn:
    """Return the transaction that stores ``token`` as the cluster's first token.

    If the cluster has ever had a token, the transaction changes nothing.
    """
    return Txn((), (QUERY,)) if found.items else _store(found, (token,))


def remove(
    found: RangeResult, name: str, presumed: tuple[Token, ...] = (), disable_auth: bool = False
) -> Txn:
    """Return the transaction that removes the token whose ID is ``name``.

    With ``disable_auth``, it removes all other tokens too.  Raise NotFound if there is no such
    token, and Conflict if it is the last admin token and ``disable_auth`` is false.
    """
    tokens = load(found, presumed)
    rest = tuple(token for token in tokens if token.id != name)
    if len(rest) == len(tokens):
        raise NotFound(UNKNOWN_ID)
    if disable_auth:
        return _store(found, ())
    if not any(token.role == "admin" for token in rest):
        raise Conflict(
            "this is the last token with the role admin; to replace it, first run "
            '"uring token add admin --role admin"; to remove all tokens, which gives every local '
            "user full access, and with --insecure everybody, run "
            f'"uring token remove {name} --disable-auth"'
        )
    return _store(found, rest)


def new_id_and_secret() -> tuple[str, str]:
    """Generate a random ID and secret for a new token."""
    return secrets.token_hex(8), secrets.token_urlsafe(32)


def is_id(text: str) -> bool:
    """Return whether ``text`` has the format of a token ID."""
    return _ID.fullmatch(text) is not None


def _check(token: Token) -> None:
    if token.role not in ROLES:
        raise BadRequest(f"the role must be one of {', '.join(ROLES)}")
    if token.role == "admin" and token.prefixes:
        raise BadRequest("a token with the role admin cannot have prefixes")
    if len(token.prefixes) > PREFIXES_MAX:
        raise BadRequest(f"a token can have at most {PREFIXES_MAX} prefixes")
    try:
        sizes = [len(prefix.encode()) for prefix in token.prefixes]
        name_size = len(token.name.encode())
    except UnicodeEncodeError:
        raise BadRequest("a string has half of a surrogate pair; send whole characters") from None
    if not all(0 < size <= KEY_BYTES_MAX for size in sizes):
        raise BadRequest(
            f"a prefix must have 1 to {KEY_BYTES_MAX} bytes; leave it out for access to all keys"
        )
    if token.is_certificate and not name_size:
        raise BadRequest("a token for a certificate needs its name, which is its common name (CN)")
    if name_size > NAME_BYTES_MAX:
        raise BadRequest(f"the name of a token must have at most {NAME_BYTES_MAX} bytes")


@define(eq=False)
class Access:
    revision: int = 0
    """The revision of the AUTH key.  Cached authorization results are valid until it changes."""
    on_change: list[Callable[[], None]] = field(factory=list)
    """Callbacks that run whenever the tokens change.  They must not raise."""
    presumed: tuple[Token, ...] = field(default=(), init=False)
    """The tokens that apply until the cluster stores its first token.  See :meth:`presume`."""
    _is_current: bool = True
    _tokens: dict[str, Token] = field(factory=dict, init=False)
    _certificates: dict[str | None, Token] = field(factory=dict, init=False)
    is_damaged: bool = field(default=False, init=False)
    """Whether the stored tokens cannot be decoded."""
    is_locked: bool = field(default=False, init=False)
    """Whether nobody has access, because the stored tokens are damaged and no earlier version of
    them is available."""
    _waiting: list[Deferred[None]] = field(factory=list, init=False)

    @property
    def is_current(self) -> bool:
        """Whether the node is up to date, and therefore knows the latest tokens.

        The engine sets this property on every tick.
        """
        return self._is_current

    @is_current.setter
    def is_current(self, is_current: bool) -> None:
        self._is_current = is_current
        waiting = self._waiting[:RETRIES_MAX]
        self._waiting = self._waiting[RETRIES_MAX:]
        for each in waiting:
            each.callback(None)

    def next_update(self) -> Deferred[None]:
        """Return a Deferred that fires on a later tick, when a failed request is worth retrying.

        Requests that wait for a leader use this method, so that they do not each need a timer.
        Each time the engine sets ``is_current``, the oldest RETRIES_MAX Deferreds fire.
        """
        waiting: Deferred[None] = Deferred()
        self._waiting.append(waiting)
        return waiting

    @property
    def required(self) -> bool:
        """Whether clients must authenticate."""
        return bool(self._tokens) or self.is_locked

    def load(self, state: Readable, before: RecordBefore = lambda name, revision: None) -> None:
        """Reload the tokens if they have changed.

        If the stored value is damaged, use the last valid tokens from the change history.
        """
        revision = auth_revision(state)
        if revision == self.revision:
            return
        self.revision = revision
        record = state.get(AUTH)
        tokens: tuple[Token, ...] | None
        try:
            tokens = () if record is None else decode(KeyValue(AUTH, record).value)
            self.is_damaged = False
        except Conflict:
            tokens = _last_valid(record, before)
            self.is_damaged = True
        self._tokens = {each.id: each for each in tokens or ()}
        self.is_locked = tokens is None
        self._certificates = {each.name: each for each in tokens or () if each.is_certificate}
        for call in self.on_change:
            call()

    def presume(self, token: Token) -> None:
        """Require ``token`` from clients, without storing it, until the cluster stores a token."""
        if not self.revision:
            self.presumed = (token,)
            self._tokens = {token.id: token}

    def repair(self) -> Txn:
        """Return the transaction that replaces a damaged token list with the tokens now in use."""
        put = Put(AUTH, msgspec.msgpack.encode(tuple(self._tokens.values())))
        return Txn((Compare(AUTH, "mod", "=", self.revision),), (put,))

    def knows(self, token: Token) -> bool:
        """Return whether ``token`` still exists and is unchanged."""
        return self._tokens.get(token.id) == token

    def find(self, text: str) -> Token | None:
        """Return the token that matches ``text`` ("ID.SECRET"), or None if there is none."""
        if len(text) > TEXT_BYTES_MAX or not text.isascii():
            return None
        name, _, secret = text.partition(".")
        token = self._tokens.get(name)
        if token is None or not hmac.compare_digest(digest(secret), token.digest):
            return None
        return token

    def find_certificate(self, name: str | None) -> Token | None:
        """Return the token for a verified client certificate with this name, or None."""
        return self._certificates.get(name)


def digest(secret: str) -> bytes:
    """Return the hash that is stored in place of ``secret``."""
    return hashlib.sha256(secret.encode()).digest()
