"""``tox -e long -- etcd-faults [COUNT]`` injects faults into etcd, and checks the workers' log.

The variables ETCD and ETCDCTL choose other programs than those on the PATH.
"""

import json
import random
import time
from collections import Counter
from contextlib import ExitStack, suppress
from itertools import count

from contrib.cluster import free_ports
from tests.etcd_engine.secured import PASSWORD, SecuredEtcd
from tests.long.etcd_faults import checks
from tests.long.etcd_faults.worker import KEY, PARTITIONS
from tests.long.runner import Parser, Report, none_of
from tests.support.programs import Program, killed, paused, python
from tests.support.waiting import wait_until
from uring.client.sync import Client
from uring.errors import UringError

MEMBER_FAULTS = {
    "paused member": 25,
    "paused leader": 15,
    "killed member": 30,
    "killed leader": 25,
    "replaced member": 5,
}
"""With their weights.  Each can come with a compaction, and with the end of all logins."""
PAUSE_SECONDS = (0.2, 0.5, 0.8, 1.2, 1.2, 2.5)
KILL_WORKER_EVERY = 60
"""Faults of members after which a worker is killed, too.  This is not counted as a fault."""


class Run(ExitStack):
    def __init__(self, directory, seed):
        super().__init__()
        self.directory, self.random, self.faults = directory, random.Random(seed), Counter()
        self.log, self.numbers, self.workers = directory / "log", count(), {}
        self.crashes = 0

    def start(self):
        options = "--auth-token-ttl=2", "--snapshot-count=1000"
        self.etcd = self.enter_context(SecuredEtcd(self.directory, 3, *options))
        self.log.touch()
        (port,) = free_ports(1)
        engine = f"--engine={self.etcd.address}", f"--endpoint=127.0.0.1:{port}"
        self.spawn("twisted", "uring", *engine)
        self.addresses = [self.etcd.address, self.etcd.address, f"127.0.0.1:{port}"]
        with Client(self.addresses[-1], timeout=300) as client:
            client.get(KEY)
        for place in range(len(self.addresses)):
            self.start_worker(place)
        self.until_all_work()

    def spawn(self, *words):
        return self.enter_context(Program(python("-m", *words), self.directory / "programs.log"))

    def start_worker(self, place):
        name = f"worker-{next(self.numbers)}"
        words = self.addresses[place], self.log, name
        self.workers[place] = name, self.spawn("tests.long.etcd_faults.worker", *words)

    def lines(self):
        return [json.loads(each) for each in self.log.read_text().split("\n")[:-1]]

    def until_all_work(self):
        """Wait until every recipe has made progress, and every worker has a new setting."""
        began, wall_time = time.monotonic(), time.time()
        names = {name for name, _ in self.workers.values()}
        with Client(self.etcd.address, timeout=120) as client:
            client.put(KEY, f"main/{began}")
        seen = len(self.lines())

        def works():
            lines = self.lines()[seen:]
            held = {each[2] for each in checks.of_kind(lines, "lock", "partition")}
            has_run = any(each[2] >= wall_time for each in checks.of_kind(lines, "run"))
            current = [{it[1] for it in checks.of_kind(lines, k)} for k in ("setting", "change")]
            return len(held) == PARTITIONS + 1 and has_run and all(names <= it for it in current)

        wait_until(works, f"the workers do not work; see {self.directory}", 300, interval=1)

    def inject(self):
        etcd, choose = self.etcd, self.random
        (kind,) = choose.choices(list(MEMBER_FAULTS), list(MEMBER_FAULTS.values()))
        while (leader := etcd.leader()) is None:
            etcd.until_healthy()
        number = leader if "leader" in kind else choose.choice(sorted({0, 1, 2} - {leader}))
        self.faults[kind] += 1
        if choose.random() < 0.35:
            self.end_logins()
        if "paused" in kind:
            with paused(etcd.members[number].pid):
                time.sleep(choose.choice(PAUSE_SECONDS))
        elif "killed" in kind:
            with killed(etcd.members[number]):
                time.sleep(choose.uniform(0, 0.3))
        else:
            etcd.replace(number)
        if choose.random() < 0.75:  # while watches move to another member
            with suppress(UringError):
                etcd.compact()
                self.faults["compaction"] += 1
        self.crashes += sum(each.has_exited for each in etcd.members)
        etcd.until_healthy()

    def end_logins(self):
        """A new password ends all tokens of the user.  The certificate is renewed, too."""
        with suppress(UringError):
            self.etcd.change_password("app", PASSWORD)
            self.faults["ended logins"] += 1
        self.etcd.intermediate.issue("client")

    def replace_worker(self):
        place = self.random.choice(list(self.workers))
        self.workers[place][1].kill()
        self.start_worker(place)


def inject_faults(run, options):
    began = time.monotonic()
    for turn in count(1):
        if time.monotonic() - began > 60 * options.minutes or run.faults.total() >= options.count:
            break
        run.inject()
        ended = [name for name, it in run.workers.values() if it.has_exited]
        assert not ended, f"{ended} has ended by itself"
        if not turn % KILL_WORKER_EVERY:
            run.replace_worker()
            print(f"{run.faults.total()} faults in {time.monotonic() - began:.0f} s", flush=True)
    print(f"{run.faults.total()} faults in {time.monotonic() - began:.0f} s: {dict(run.faults)}")
    print(f"members that ended by themselves: {run.crashes}")


parser = Parser(__doc__)
parser.add_argument("count", type=int, nargs="?", default=2000)
parser.add_argument("--seed", type=int, default=random.randrange(2**32))
parser.add_argument("--minutes", type=float, default=120, help="end earlier after this time")
options = parser.parse_args()
with Report() as report, report.scenario(f"etcd-faults-seed-{options.seed}") as directory:
    with Run(directory, options.seed) as run:
        run.start()
        inject_faults(run, options)
        run.until_all_work()
    lines = run.lines()
    print(f"lines of the log: {dict(Counter(each[0] for each in lines))}")
    report.check(none_of(check.__name__.replace("_", " "), check(lines)) for check in checks.ALL)
