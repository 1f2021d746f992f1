"""Requests that create, list and remove access tokens."""

from functools import partial
from typing import NoReturn

from uring.core.auth import tokens
from uring.core.engine.interface import Engine
from uring.core.engine.requests import read, update
from uring.errors import OutcomeUnknown
from uring.request_handlers.arguments import ChangingTask, Outcome, Prefix, ReadingTask
from uring.request_handlers.encoding import replies


class AddToken(ChangingTask, frozen=True):
    """Create a token.  Only this reply reveals the secret; certificate tokens have none."""

    role: tokens.Role
    name: str = ""
    prefixes: list[Prefix] = []
    certificate: bool = False

    async def run(self, engine: Engine, shown: str | None = None) -> Outcome:
        token_id, secret = tokens.new_id_and_secret()
        token = tokens.Token(
            token_id,
            tokens.NO_SECRET if self.certificate else tokens.digest(secret),
            self.role,
            tuple(dict.fromkeys(self.prefixes)),
            self.name,
        )
        add = partial(tokens.add, token=token, certificate=shown, presumed=engine.access.presumed)
        txn, _ = await update(engine, tokens.QUERY, add)
        data = replies.token_to_json(tokens.added(txn))
        if not self.certificate:
            data["token"] = f"{token.id}.{secret}"
        return 201, data, None

    async def retried(self, engine: Engine) -> NoReturn:
        raise OutcomeUnknown(
            "an earlier attempt has created the token, and its secret is lost; find the token by "
            "its name, remove it, and add another with a new idempotency key"
        )


class AddTokenOverTls(ChangingTask, frozen=True):
    new: AddToken
    shown: str
    """The name in the caller's certificate."""

    async def run(self, engine: Engine) -> Outcome:
        return await self.new.run(engine, self.shown)

    async def retried(self, engine: Engine) -> NoReturn:
        await self.new.retried(engine)


class GetTokens(ReadingTask, frozen=True):
    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        (found,) = await read(engine, tokens.QUERY, stale=is_stale)
        current = tokens.load(found, engine.access.presumed)
        return 200, list(map(replies.token_to_json, current)), None


class RemoveToken(ChangingTask, frozen=True):
    id: str
    disable_auth: bool = False

    async def run(self, engine: Engine) -> Outcome:
        remove = partial(
            tokens.remove,
            name=self.id,
            presumed=engine.access.presumed,
            disable_auth=self.disable_auth,
        )
        await update(engine, tokens.QUERY, remove)
        return await self.retried(engine)

    async def retried(self, engine: Engine) -> Outcome:
        return 200, {"id": self.id}, None
