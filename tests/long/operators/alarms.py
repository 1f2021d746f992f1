"""Collects the alarms: refusals, the doctor's findings, and the backup's check."""

import json
import re
from typing import NamedTuple

from tests.long.operators import RING
from tests.long.operators.site import ONE

REFUSED = "refused"
REPORTED = "reported"
LAST_WORDS = 6000
_OF_THE_HOST = ("slow disk", "disk nearly full")
"""These findings are true of the machine that runs the drill."""
_NODE = re.compile(r"\b(?:member|node) (\d+)\b")
_WORKER = re.compile(r"\bworker '(\w+)'")
_FRAME = re.compile(r"(?m)^(  File |    \S|Traceback|[ |]*\^+$).*\n")


class Alarm(NamedTuple):
    kind: str
    title: str
    """The title stays the same for as long as the alarm lasts."""
    text: str
    machine: object = None

    @property
    def outcome(self):
        """The doctor can repeat a service's refusal before ``uring up`` has exited."""
        return REFUSED if "the service's node in" in self.title else self.kind


def supervise(site):
    """Restart each machine once, as systemd would.  Return a refusal if it exits again."""
    alarms = []
    for machine in (*site.machines, *site.clones):
        if not machine.is_supervised or machine.is_running:
            continue
        text = last_words(machine)
        if machine.exits:
            alarms.append(Alarm(REFUSED, f"{machine} refuses to start", text, machine))
        else:
            site.tell(f"{machine} exits, and its supervisor restarts it: {summary(text)}")
            machine.exits += 1
            site.exits.append(machine)
            machine.program.kill()
            machine.restart()
    return alarms


def last_words(machine):
    """Frames are left out, but not the indented commands of a refusal."""
    text = machine.output
    return (_FRAME.sub("", text) if "Traceback" in text else text)[-LAST_WORDS:]


def summary(text, length=400):
    lines = [each for each in text.strip().splitlines() if len(each) > 60]
    return (max(lines[-4:], key=len) if lines else text.strip())[:length]


def ask_doctor(site, machine=None):
    """Return no alarm only if the doctor says that all is healthy."""
    if site.shape == ONE and not (machine or site.nodes[0]).is_running:
        return [Alarm(REPORTED, "the service is down", "")]
    done = site.run("uring --json doctor", machine, seconds=2)
    try:
        findings = json.loads(done.stdout)["findings"]
    except ValueError, KeyError:
        return [Alarm(REPORTED, "the doctor fails", done.text)]
    return [_of_finding(site, it, machine) for it in findings if it["title"] not in _OF_THE_HOST]


def _of_finding(site, finding, machine):
    title = f"{finding['title']}: {finding['subject']}"
    text = "\n".join([title, finding["text"], *finding["evidence"], *finding["next"]])
    if machine is not None:
        return Alarm(REPORTED, f"on {machine}, {title}", text, machine)
    node, worker = _NODE.search(finding["subject"]), _WORKER.search(finding["subject"])
    named = [
        *(each for each in site.nodes if node and each.number == int(node[1])),
        *(each for each in site.workers if worker and each.name == worker[1]),
    ]
    return Alarm(REPORTED, title, text, next(iter(named), None))


def check_backup(site, max_age):
    """Return the alarm of the cron job that the manual recommends, if it fails."""
    options = f"--ring {RING} --check --max-age {max_age}"
    done = site.run(f"uring ring restore {site.ring_backup} {options}")
    return [Alarm(REPORTED, "the backup's check fails", done.text)] if done.code else []
