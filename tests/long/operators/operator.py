"""The operator, who answers each alarm with a way out that its message prints."""

import json
import re
import shlex
import shutil
import time
from collections import Counter
from datetime import datetime

from tests.long.operators import (
    LATER_SECONDS,
    RING,
    alarms,
    node_ways,
    ring_ways,
)
from tests.long.operators.alarms import Alarm
from tests.long.operators.mishaps import CLONED
from tests.long.operators.site import ONE
from tests.long.operators.stores import NODE_BACKUP
from tests.long.operators.ways import Case

WAYS = (*node_ways.WAYS, *ring_ways.WAYS)
REPAIRS = (
    node_ways.put_the_data_back,
    node_ways.put_the_backup_folder_back,
    node_ways.grant_the_node_access,
    ring_ways.put_the_backup_back,
    ring_ways.correct_the_workers_backup,
    ring_ways.grant_the_worker_access,
)
"""The ways that can remove the cause for which another way's command has failed."""
PATIENCE_SECONDS = 1.2
"""How long a finding must last.  Restarts cause some that end by themselves."""
REPEAT_SECONDS = 6
STUCK_SECONDS = 75
"""How long the site may be unhealthy while the operator finds nothing to do."""
DOCTOR_SECONDS = 1.5
RESTART_SECONDS = 5
ATTEMPTS = 3
CHECKS_BESIDE_A_CLONE = 6
"""A clone and its original would take turns at overwriting the backup."""
MAX_AGE_INTERVALS = 8
_ASKS = re.compile(r"uring ring (recover|rollback|discard|abandon|accept)\b")
_PROMISE = re.compile(r"about to .*?vnodes? (?P<vnodes>[\d, -]+).*write from before (?P<time>\S+)")


class Fault(AssertionError):
    """The drill cannot go on."""


class Operator:
    def __init__(self, site, chance):
        self.site = site
        self.chance = chance
        self.answered = []
        """The alarms of this step that the operator has acted on."""
        self._attempts = Counter()
        self._first_seen = {}
        self._answered_at = {}
        self._unanswered = set()
        self._failed_commands = []

    # -- acting ------------------------------------------------------------------------------------

    def run(self, command, *tenants, machine=None):
        """Run a printed command, and take note of the writes that it says it gives up."""
        site = self.site
        command = re.sub(r"(?<=--from )BACKUP\b", shlex.quote(str(site.ring_backup)), command)
        if site.shape == ONE and command.startswith("uring ring") and not site.nodes[0].is_running:
            command = f"uring up -- {command}"
        command = _ASKS.sub(r"\g<0> --yes", command)
        done = site.run(command, machine, as_text=True)
        site.tell(f"$ {command}  -> {done.code}: {alarms.summary(done.text, 300)}")
        if done.code:
            self._failed_commands.append(Alarm(alarms.REFUSED, "the command fails", done.text))
        if promise := _PROMISE.search(done.text):
            moment = datetime.fromisoformat(promise["time"]).timestamp()
            names = tenants or site.tenants_in(promise["vnodes"])
            site.ledger.promise(names, moment)
            site.has_moved_vnodes |= not tenants
        return done

    def has_tried(self, way):
        return any(prepare is way for _, prepare in self._attempts)

    def undo(self, mishap):
        names = ", ".join(map(str, mishap.machines))
        self.site.tell(f"the operator undoes this: {mishap.action}, {mishap.stores[0]} of {names}")
        mishaps = self.site.mishaps
        position = mishaps.index(mishap)
        later = (each.after_undoing(mishap) for each in mishaps[position + 1 :])
        mishaps[position:] = [each for each in later if each.machines]
        mishap.undo()

    # -- looking after the site --------------------------------------------------------------------

    def restore_health(self):
        """Return once all is served, healthy and backed up, with the faults of the one check."""
        site = self.site
        self.answered = []
        self._attempts.clear()
        self._first_seen.clear()
        self._answered_at.clear()
        self._unanswered.clear()
        self._failed_commands.clear()
        quiet_since = acted_at = asked_at = time.time()
        findings = []
        snapshot = None
        faults = []
        checks_left = CHECKS_BESIDE_A_CLONE if site.clones else 1
        while True:
            time.sleep(0.2)
            refusals = alarms.supervise(site)
            is_current = snapshot is not None and self._has_later_node_backups(snapshot)
            if has_asked := is_current or time.time() > asked_at + DOCTOR_SECONDS:
                findings = self._ask(time.time() - quiet_since)
                asked_at = time.time()
            found = [*refusals, *findings]
            if (has_asked or refusals) and self._answer(found):
                acted_at = time.time()
                findings = []
            if found or not all(each.is_running for each in site.machines):
                quiet_since = time.time()
                snapshot = None
            elif snapshot is None and not site.ledger.unwritten_since(quiet_since):
                snapshot = site.take_snapshot()
            elif is_current and (found_faults := self._check(snapshot)) is not None:
                faults += found_faults
                checks_left -= 1
                if not (checks_left and site.clones):
                    site.snapshots.append(snapshot)
                    return faults
            if time.time() > acted_at + STUCK_SECONDS:
                lost = site.ledger.check_served() or []
                raise Fault("\n".join([*faults, *lost, self._describe(found, quiet_since)]))

    def _ask(self, quiet_seconds):
        site = self.site
        found = alarms.ask_doctor(site)
        for clone in site.clones if site.shape == ONE else ():
            found += alarms.ask_doctor(site, clone) if clone.is_running else ()
        max_age = MAX_AGE_INTERVALS * site.backup_interval
        is_due = quiet_seconds > max_age or "the backup's check fails" in self._first_seen
        return found + (alarms.check_backup(site, max_age) if is_due else [])

    def _answer(self, found):
        """Take one way out, if any is due.  Refusals come first, as they cause the findings."""
        now = time.time()
        failed, self._failed_commands = self._failed_commands[-1:], []
        for alarm in failed:
            if ways := [it for it in self._ways_out(alarm) if it[0] in REPAIRS]:
                self._take(alarm, *self.chance.choice(ways))
                return True
        self._first_seen = {it.title: self._first_seen.get(it.title, now) for it in found}
        for alarm in found:
            waited = now - self._first_seen[alarm.title]
            is_new = alarm.kind == alarms.REPORTED and waited < PATIENCE_SECONDS
            was_answered = now < self._answered_at.get(alarm.title, 0) + REPEAT_SECONDS
            if is_new or (was_answered and alarm.kind == alarms.REPORTED):
                continue
            if ways := self._ways_out(alarm):
                self._take(alarm, *self.chance.choice(ways))
                return True
            if waited > REPEAT_SECONDS and alarm.title not in self._unanswered:
                self._unanswered.add(alarm.title)
                self.site.tell(f"no way out applies yet: {' | '.join(alarm.text.splitlines())}")
        for alarm in (each for each in found if each.kind == alarms.REFUSED):
            if now > alarm.machine.started_at + RESTART_SECONDS:  # its supervisor keeps trying
                alarm.machine.restart()
        return False

    def _ways_out(self, alarm):
        if alarm.machine in self.site.clones:
            # A clone should not run, so any alarm on it has the same answer.
            return [(node_ways.stop_the_cloned_node, Case(self, alarm, "").undoing([CLONED]))]
        ways = []
        for printed, prepare in WAYS:
            if (match := printed.search(alarm.text)) is None:
                continue
            if self._attempts[alarm.title, prepare] >= ATTEMPTS:
                continue
            command = match.groupdict().get("command") or match[0]
            if take := prepare(Case(self, alarm, command)):
                ways.append((prepare, take))
        return ways

    def _take(self, alarm, prepare, take):
        site = self.site
        text = alarm.text.partition("\n")[2] if alarm.kind == alarms.REPORTED else ""
        site.tell(
            f"{alarm.title}: {text.partition(chr(10))[0][:300] or alarms.summary(alarm.text)}"
        )
        site.tell(f"the operator chooses: {prepare.__name__.replace('_', ' ')}")
        site.ledger.has_error = True
        self.answered.append(alarm)
        self._attempts[alarm.title, prepare] += 1
        take()
        self._answered_at[alarm.title] = time.time()

    def _describe(self, found, quiet_since):
        if found:
            return "no way out works for:\n" + "\n\n".join(f"{it.title}\n{it.text}" for it in found)
        if names := self.site.ledger.unwritten_since(quiet_since):
            return f"nothing is reported, but {', '.join(sorted(names))} accept no writes"
        return "nothing is reported, but a backup is not current, or a tenant cannot be read"

    # -- the check ---------------------------------------------------------------------------------

    def _has_later_node_backups(self, snapshot):
        moment = snapshot.time + LATER_SECONDS
        folders = (each.stores[NODE_BACKUP].path for each in self.site.nodes)
        is_due = time.time() > moment + self.site.backup_interval
        return is_due and all(
            any(_modified(it) > moment for it in each.glob("*p")) for each in folders
        )

    def _check(self, snapshot):
        """Return None until the ring's backup has writes that the snapshot lacks."""
        site = self.site
        moment = snapshot.time + LATER_SECONDS
        target = site.new_path("snapshots")
        done = site.run(f"uring --json ring restore {site.ring_backup} {target} --ring {RING}")
        try:
            complete_at = (not done.code and json.loads(done.stdout)["complete_at"]) or 0
            if complete_at <= moment or (faults := site.ledger.check_served()) is None:
                return None
            return faults + site.ledger.check_restored(target, complete_at)
        finally:
            shutil.rmtree(target, ignore_errors=True)


def _modified(path):
    try:
        return path.stat().st_mtime
    except FileNotFoundError:
        return 0
