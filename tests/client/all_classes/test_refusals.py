"""Running recipes report a refusal or an outage of a real cluster, and resume afterwards."""

import os
from contextlib import contextmanager
from functools import partial
from unittest.mock import patch
from uuid import uuid4

from tests.client.all_classes.base import BlockingTestCase, for_all_classes
from tests.client.all_classes.flavours import Asyncio, Twisted
from tests.client.all_classes.ring_fixture import ALL, Pieces, RingFixture
from tests.client.refusals import REFUSALS
from tests.etcd_engine.secured import PASSWORD, SecuredEtcd
from tests.selection import slow
from tests.support.programs import killed
from uring.client import problems
from uring.client.watches import watch
from uring.core.watch.subscription import Mode
from uring.errors import Conflict, Unavailable, UringError
from uring.etcd_engine.watches import EtcdWatch

TTL = 3


class Recipes(RingFixture):
    """Each ``start_`` method starts a recipe, and returns a function that proves that it works."""

    def start_settings(self, client):
        settings = self.stack.enter_context(client.settings("config/"))

        def check(name):
            self.client.put(f"config/{name}", "")
            self.wait_until(lambda: settings.get(name) is not None, "the setting")

        return check

    def start_group(self, client):
        self.stack.enter_context(client.group("web", TTL).join("me"))
        seen = []
        self.in_thread(seen.extend, client.group("web").observe())

        def check(name):
            with self.client.group("web").join(name):
                self.wait_until(lambda: seen and {"me", name} <= set(seen[-1]), "the members")

        return check

    def start_election(self, client):
        held = []
        client.election("boss", TTL).start(self.holding(held))
        seen = []
        self.in_thread(seen.extend, client.election("boss").observe())

        def has_leader():
            leader = seen and seen[-1]
            return leader and held and held[-1].is_held and leader.token == held[-1].token

        return lambda name: self.wait_until(has_leader, "the leader")

    def start_partitions(self, client):
        held = []
        jobs = client.partitions("jobs", 1, ttl=TTL)
        jobs.start(self.holding(held))

        def has_owner():
            owner = held and held[-1].is_held and jobs.owner("key")
            return owner and owner.token == held[-1].token

        return lambda name: self.wait_until(has_owner, "the partition's owner")

    def start_items(self, client):
        held = []
        bots = client.assignments("bots", 1, ttl=TTL)
        bots.start(self.holding(held))

        def check(name):
            self.client.assignments("bots").add(name)
            self.wait_until(lambda: name in [item.name for item in held], "the item")
            self.wait_until(lambda: bots.owner(name), "the item's owner")

        return check

    def start_ring_worker(self, client):
        start = partial(self.start_worker, "a", client=client, ttl=TTL, plaintext=True)
        worker = self.wait_until(start, ignoring=Unavailable)  # a busy machine can lose the lease

        def check(name):
            with self.join(name, client=self.client, plaintext=True) as other:
                self.wait_until(lambda: other.vnodes, "a handoff")
                # It is refused while the first worker has lost its lease, as on a busy machine.
                self.wait_until(lambda: other.leave() or True, "the departure", ignoring=Conflict)
            self.wait_until(lambda: worker.vnodes == ALL, "the return of the vnodes")

        return check

    def start_ring_lookup(self, client):
        cache = self.client.ring("cache")
        cache.create(1, hold=False)
        ring = client.ring("cache")

        def check(name):
            with cache.join(self.storage(Pieces()), worker=name, directory=None, plaintext=True):
                self.wait_until(lambda: (it := ring.owner("key")) and it.name == name, "the owner")

        return check

    def start_timers(self, client):
        ran = []
        client.timers("set", ttl=TTL).start(self.flavour.work(lambda run: ran.append(run.timer)))

        def check(name):
            self.client.timers("set").set(name, after=0)
            self.wait_until(lambda: name in ran, "the timer")

        return check

    def start_schedule(self, client):
        runs = []
        client.schedule("report", every=1, ttl=TTL).start(self.flavour.work(runs.append))

        def check(name):
            runs.clear()
            self.wait_until(lambda: len(runs) > 1, "the schedule")

        return check

    def holding(self, found):
        def hold(held):
            found.append(held)
            held.wait_lost()

        return self.flavour.work(hold)

    def start_recipes(self, *, with_jobs):
        """Give each recipe its own client, so that it cannot hide behind another one's report."""
        self.patch(watch, "PROGRESS_SECONDS", 1)
        self.patch(watch, "ETCD_SILENCE_SECONDS", 3)
        self.patch(watch, "REJECTED_SECONDS", 0.5)
        self.patch(problems, "LINGER_SECONDS", 1)
        self.new_ring()
        starts = [self.start_settings, self.start_group, self.start_election, self.start_partitions]
        starts += [self.start_items, self.start_ring_worker, self.start_ring_lookup]
        if with_jobs:
            starts += [self.start_timers, self.start_schedule]
        self.programs = {start.__name__: self.new_client() for start in starts}
        self.checks = [start(self.programs[start.__name__]) for start in starts]
        self.check_recipes()

    def check_recipes(self):
        self.wait_until(lambda: self.client.get("absent") is None, ignoring=UringError)
        for checking in [self.in_thread(check, uuid4().hex) for check in self.checks]:
            checking.result()
        for name, client in self.programs.items():
            self.wait_until(partial(is_silent, client), f"the recovery of {name}")

    def outlast(self, fault, text=""):
        with fault:
            for name, client in self.programs.items():
                self.wait_until(partial(reports, client, text), f"a report from {name}")
        self.check_recipes()
        self.flushLoggedErrors(*REFUSALS)


def reports(client, text=""):
    health = client.health()
    return [each for each in health.problems + health.notices if text in each]


def is_silent(client):
    return not reports(client)


@slow
class OnOwnNode(BlockingTestCase):
    async def start_node(self):
        return (await self.formed(1)).servers[0].address


@slow
class OnOwnEtcd(BlockingTestCase):
    async def start_node(self):
        self.etcd = self.enterContext(SecuredEtcd(self.directory, 1))
        return self.etcd.address

    def prepare(self):
        self.client = self.new_client()


@for_all_classes(base=OnOwnNode, flavours=[Twisted])
class NodeTests(Recipes):
    def replace_token(self, role, prefixes=()):
        token = self.client.add_token(role, prefixes=prefixes)
        (self.directory / "token").write_text(token["token"])
        return token["id"]

    @contextmanager
    def narrowed_token(self, previous):
        """Rotate to a token with too few rights, which stays valid after the file is corrected."""
        self.replace_token("read", ["other/"])
        self.client.remove_token(previous)
        yield
        self.replace_token("write")

    def use_token_file(self):
        self.client = self.new_client(token=self.client.add_token("admin")["token"])
        variables = {"URING_TOKEN_FILE": str(self.directory / "token")}
        self.stack.enter_context(patch.dict(os.environ, variables))

    def test_recipes_resume_when_their_token_has_its_rights_again(self):
        self.use_token_file()
        first = self.replace_token("write")
        self.start_recipes(with_jobs=False)
        del self.programs["start_ring_lookup"]  # every token may read the rings
        self.outlast(self.narrowed_token(first))

    def test_item_worker_picks_up_a_token_that_covers_its_items(self):
        self.use_token_file()
        self.replace_token("write", ["partitions/", "problems/"])
        program = self.new_client()
        check = self.start_items(program)
        self.wait_until(partial(reports, program))
        self.replace_token("write")
        check("acme")
        self.flushLoggedErrors(*REFUSALS)


@for_all_classes(base=OnOwnEtcd, flavours=[Asyncio])
class EtcdTests(Recipes):
    @contextmanager
    def refused_watches(self, kind):
        def refuse(running):
            running.end(kind("not now"))

        unstarted = []
        with patch.object(EtcdWatch, "tick", refuse):
            with patch.object(EtcdWatch, "start", lambda new: unstarted.append(new.subscription)):
                yield
            # A watch that is neither started nor refused would hang forever.
            self.wait_until(lambda: all(each.mode is Mode.ENDED for each in unstarted))

    @contextmanager
    def revoked_role(self):
        self.etcd.etcdctl("user", "revoke-role", "app", "app")
        yield
        self.etcd.etcdctl("user", "grant-role", "app", "app")

    @contextmanager
    def changed_password(self):
        self.etcd.change_password("app", "another")
        yield
        self.etcd.change_password("app", PASSWORD)

    def test_recipes_resume_after_each_kind_of_refused_watch(self):
        self.start_recipes(with_jobs=True)
        for kind in REFUSALS:
            self.outlast(self.refused_watches(kind), "not now")

    def test_recipes_resume_after_an_outage(self):
        self.start_recipes(with_jobs=True)
        self.outlast(killed(*self.etcd.members))

    def test_recipes_resume_when_their_user_has_its_role_again(self):
        self.start_recipes(with_jobs=False)
        self.outlast(self.revoked_role())

    def test_recipes_resume_when_their_password_is_accepted_again(self):
        self.start_recipes(with_jobs=False)
        self.outlast(self.changed_password())
