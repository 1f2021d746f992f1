"""Every command of etcdctl that uring supports, compared with its output for etcd."""

import re
import subprocess
from difflib import unified_diff
from pathlib import Path

from attrs import frozen

from tests.long.etcd_clients import RUNNING
from tests.support.etcd import Server
from tests.support.programs import find
from tests.support.waiting import wait_until


@frozen
class Step:
    """A command.  ``LEASE`` and ``MEMBER`` stand for the IDs that were printed last."""

    command: str
    input: str = ""
    seconds: float = 0.0
    """The command is ended after this time; 0 if it ends by itself."""


STEPS = (
    Step("put greeting hello"),
    Step("put greeting hi --prev-kv"),
    Step("put binary", "a\x01\n"),
    Step("put greeting --ignore-value"),
    Step("put missing --ignore-value"),
    Step("put a1 1"),
    Step("put a2 2"),
    Step("put a3 3"),
    Step("get greeting"),
    Step("get greeting -w json"),
    Step("get greeting -w fields"),
    Step("get greeting --hex"),
    Step("get greeting --print-value-only"),
    Step("get missing"),
    Step("get a --prefix --keys-only"),
    Step("get a --prefix --limit=2 -w fields"),
    Step("get a --prefix --order=DESCEND --sort-by=MODIFY"),
    Step("get a1 a3"),
    Step("get a2 --from-key"),
    Step("get a --prefix --count-only -w fields"),
    Step("get a1 --consistency=s"),
    Step("get a1 --rev=1"),
    Step("get a1 --rev=100"),
    Step("get a1 --rev=6"),
    Step("get a --prefix --rev=6"),
    Step("watch a --prefix --rev=5 --prev-kv", seconds=1),
    Step("watch a1 a3 --rev=1 -w json", seconds=1),
    Step("watch", "watch a1 --rev=1\nprogress\n", seconds=1),
    Step("watch a1 --rev=1 -- sh -c env|grep.ETCD_WATCH", seconds=1),
    Step("del a1"),
    Step("del a2 --prev-kv"),
    Step("del missing"),
    Step("del a --prefix"),
    Step("txn", 'value("greeting") = "hi"\n\nput greeting bye\nget greeting\n\nget greeting\n\n'),
    Step("txn", 'create("new") = "0"\nmod("greeting") > "1"\n\nput new 1\ndel greeting\n\n\n'),
    Step("txn", 'version("new") > "1"\n\nput new 1\n\nget new\n\n'),
    Step("txn -w json", "\nput a 1\n\n\n"),
    Step("txn", "\nput a 1\nput a 2\n\n\n"),
    Step("txn -i", "\nput a 1\n\n\n"),
    Step("lease grant 100"),
    Step("lease grant 100"),
    Step("put leased 1 --lease=LEASE"),
    Step("put leased 2 --ignore-lease"),
    Step("get leased -w fields"),
    Step("put unleased 1 --lease=1234"),
    Step("lease timetolive LEASE --keys"),
    Step("lease timetolive LEASE -w json"),
    Step("lease timetolive 1234"),
    Step("lease keep-alive --once LEASE"),
    Step("lease keep-alive LEASE", seconds=1),
    Step("lease keep-alive 1234"),
    Step("lease list"),
    Step("lease revoke LEASE"),
    Step("lease revoke LEASE"),
    Step("get leased"),
    Step("lease grant 1 -w fields"),  # after "lease list", which would race with its expiry
    Step("lock jobs echo held"),
    Step("lock jobs", seconds=1),
    Step("elect leader me", seconds=1),
    Step("elect leader -l", seconds=1),
    Step("compaction 5"),
    Step("compaction 5"),
    Step("compaction 1000"),
    Step("get greeting --rev=3"),
    Step("watch greeting --rev=3", seconds=1),
    Step("endpoint health"),
    Step("endpoint health --cluster -w json"),
    Step("endpoint status"),
    Step("endpoint status -w table"),
    Step("endpoint status -w fields"),
    Step("endpoint hashkv"),
    Step("endpoint hashkv -w json"),
    Step("defrag"),
    Step("alarm list"),
    Step("alarm disarm"),
    Step("member list"),
    Step("member list -w table"),
    Step("member list -w fields"),
    Step("member update MEMBER --peer-urls=http://127.0.0.1:4"),
    Step("member promote MEMBER"),
    Step("member remove 1234"),
    Step("member add x --learner --peer-urls=http://127.0.0.1:5"),
    Step("move-leader MEMBER"),
    Step("move-leader 1234"),
    Step("check datascale --load=s"),
    Step("auth status"),
    Step("version"),
)
_DIFFERENT = (
    (r'"(\w*id|raft_term|ID|leader|lease|hash|compact_revision)":\d+', r'"\1":N'),
    (r'"(RaftTerm|DBSize\w*|Leader|Lease|Hash|Raft\w*Index|\w*ID)" : \d+', r'"\1" : N'),
    (r"cluster +[0-9a-f]+\b", "cluster ID"),  # etcdctl pads a short ID with spaces
    (r"(?m)^ *\d+ / \d+ .*\n|[+-]{9,}|  +| (?=\|)|(?<=\|) ", ""),
    (r"127\.0\.0\.1:\d+", "HOST"),
    (r"(HOST, |HOST\||jobs/|leader/|from |to )[0-9a-f]+\b", r"\1ID"),
    (r"[Mm]ember ?[0-9a-f]+\b", "member ID"),
    (r"(?m)^(\|?)[0-9a-f]+(?=, started|\|started)", r"\1ID"),
    (r"\b([0-9a-f]{15,16}|\d{15,20})\b", "ID"),
    (r"client-[0-9a-f-]+|0x[0-9a-f]+", "client"),
    (r"ETCD_INITIAL_CLUSTER=.*", "ETCD_INITIAL_CLUSTER"),  # in any order
    (r'"ttl":9\d\b', '"ttl":REMAINING'),  # a busy machine takes a second longer
    (r"\bnode-1\b", "m0"),
    (r"\b3\.5\.\d+", "VERSION"),
    (r"(?m)\d+(, |\|)\d+(?=, $|\|\|$)", "INDEX"),
    (r"\d+(\.\d+)? ?(ms|µs|Âµs|[kM]?B|s)\b", "SIZE"),
    (r"\d{4}[-/]\d\d[-/]\d\d[ T][0-9:.+]+", "TIME"),
)
"""The parts of an output that may differ: IDs, sizes, versions and times."""


def etcdctl(server: Server, command: str, typed: str = "", seconds: float = 0.0) -> str:
    """Return the output and the exit code of a command."""
    words = [find("etcdctl"), f"--endpoints={server.endpoint}", *command.split()]
    done = subprocess.run(
        ["timeout", "--signal=INT", str(seconds), *words],
        input=typed,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        encoding="latin-1",
        env={"ETCDCTL_API": "3", "PATH": "/usr/bin:/bin"},
    )
    return f"{done.stdout}(exit code {done.returncode})\n"


def run(server: Server) -> list[str]:
    """Run the commands, and return what each one prints."""
    found, ids = [], {"LEASE": "1", "MEMBER": "1"}
    for step in STEPS:
        command = step.command.replace("LEASE", ids["LEASE"]).replace("MEMBER", ids["MEMBER"])
        output = etcdctl(server, command, step.input, step.seconds)
        for name, shape in (("LEASE", r"lease (\w+) granted"), ("MEMBER", r"(\w+), started")):
            match = re.search(shape, output)
            ids[name] = match[1] if match else ids[name]
        for pattern, replacement in _DIFFERENT:
            output = re.sub(pattern, replacement, output)
        found.append(output)
    return found


def check(directory: Path) -> int:
    """Print the commands whose output differs, and return their number."""
    outputs = []
    for kind in ("etcd", "uring"):
        with RUNNING[kind](directory, 1) as (server,):
            if kind == "etcd":  # uring begins with one change: it stores the address of its node
                etcdctl(server, "put A 1")
            wait_until(
                lambda: ", started" in etcdctl(server, "member list"), "the member has no name"
            )
            outputs.append(run(server))
    different = 0
    for step, expected, found in zip(STEPS, *outputs, strict=True):
        if expected != found:
            different += 1
            lines = unified_diff(expected.splitlines(), found.splitlines(), n=9, lineterm="")
            print(f"\n$ etcdctl {step.command}", *list(lines)[3:], sep="\n")
    print(f"{len(STEPS) - different} of {len(STEPS)} commands print the same")
    return different
