"""Stores the alarms in the cluster, and reports them as problems of this process."""

from collections.abc import Collection, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from typing import get_args

from uring.client import put_op
from uring.client.context import process_name
from uring.client.problems import Problem
from uring.core.recipes.jobs.divergence import ALARMS, Alarm, Store
from uring.core.recipes.problems import ProblemReport
from uring.errors import DiskFull, Forbidden
from uring.integrations.sql.divergence.pairs import Loss, Pair, Pairs
from uring.integrations.sql.item_backend import set_title

NAMES_MAX = 3
_VERDICTS = {
    "cluster": "went back in time, or is new",
    "database": "went back in time, or is a copy",
}


class Alarms:
    """The alarms of one database's sets.  Without access to ``problems/``, none are stored."""

    def __init__(self, pairs: Pairs) -> None:
        self.losses: dict[str, Loss] = {}
        self._pairs = pairs
        self._backend = pairs.backend
        self._problems = {
            store: Problem(
                self._backend.context, f"the {store}", fails_health=False, kind="divergence"
            )
            for store in get_args(Store)
        }

    def update(self, names: Collection[str], pairs: Collection[Pair]) -> None:
        """Replace the losses of the sets ``names`` with those of ``pairs``, or the stored ones."""
        found = {each.name: loss for each in pairs if (loss := self._loss_of(each))}
        self.losses |= found
        stored = self._backend.wait(self._read())
        others = {name: loss for name, loss in self.losses.items() if name not in names}
        self.losses = others | {name: it for name, it in stored.items() if name in names} | found
        new = [
            each
            for each in pairs
            if each.loss and (each.name not in stored or stored[each.name].store != each.loss.store)
        ]
        with suppress(Forbidden, DiskFull):
            self._pairs.for_each(self._store, new)

    def report(self) -> None:
        for store, problem in self._problems.items():
            if losses := {name: it for name, it in self.losses.items() if it.store == store}:
                problem.report(self._describe(store, losses))
            else:
                problem.resolve()

    def close(self) -> None:
        for problem in self._problems.values():
            problem.withdraw()

    def forget(self, names: Collection[str]) -> None:
        self.losses = {name: loss for name, loss in self.losses.items() if name not in names}

    def delete(self, names: Collection[str]) -> None:
        keys = [ALARMS + name for name in self._backend.wait(self._read()) if name in names]
        self._pairs.for_each(self._pairs.calls.delete, keys)

    def _loss_of(self, pair: Pair) -> Loss | None:
        return None if pair.loss is None else pair.loss._replace(alias=self._backend.alias)

    async def _read(self) -> dict[str, Loss]:
        stored = {}
        with suppress(Forbidden):
            async for item in self._pairs.calls.keys(ALARMS):
                if alarm := Alarm.of(item):
                    name = item.key.removeprefix(ALARMS)
                    stored[name] = Loss(alarm.store, alarm.since, alarm.alias)
        return stored

    async def _store(self, pair: Pair) -> None:
        if (loss := self._loss_of(pair)) is None:
            return
        text = self._describe(loss.store, {pair.name: loss})
        report = ProblemReport(f"the {loss.store}", text, "divergence")
        alarm = Alarm(
            process_name(), (report,), store=loss.store, since=loss.since, alias=loss.alias
        )
        # Settling changes the pair's key, so a slow process cannot bring a cleared alarm back.
        put = put_op(ALARMS + pair.name, alarm.encode())
        await self._pairs.calls.txn([pair.is_unchanged], [put], repeatable=True)

    def _describe(self, store: Store, losses: Mapping[str, Loss]) -> str:
        since = datetime.fromtimestamp(min(each.since for each in losses.values()) / 1000, UTC)
        sets = ", ".join(map(set_title, sorted(losses)[:NAMES_MAX]))
        more = f" and {len(losses) - NAMES_MAX} more" if len(losses) > NAMES_MAX else ""
        aliases = sorted({repr(each.alias) for each in losses.values() if each.alias})
        where = f" (database {', '.join(aliases)})" if aliases else ""
        return (
            f"{_VERDICTS[store]}: it lacks changes since {since:%Y-%m-%d %H:%M:%S} UTC, which "
            f"concern {sets}{more}{where}; repair this divergence with reconcile(apply=True), "
            "or with manage.py uring_reconcile --apply; after a restore, add the options remove "
            "and force"
        )
