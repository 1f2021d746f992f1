"""The ways out that concern a worker's disk and the ring's backup."""

import math
import re
import time

from tests.long.operators import RING
from tests.long.operators.mishaps import (
    CLONED,
    DISPLACED,
    FOREIGN,
    MISSING,
    UNWRITABLE,
    WORKER_STORES,
)
from tests.long.operators.node_ways import has_lost_the_cluster
from tests.long.operators.site import ROLLED_BACK
from tests.long.operators.stores import DATA, DIRECTORY, RING_BACKUP, ROOT, Folder
from tests.long.operators.ways import way

WAYS = []
STRANGER = "stranger"
"""The name of a worker that belongs to staging alone."""


def _uring(action):
    return rf"(?P<command>uring ring {action})"


@way(WAYS, r"its own (data|root)|use that one|its volume|current disk|put it back|another ring")
def put_the_workers_disk_back(case):
    return case.undoing(DISPLACED, WORKER_STORES)


@way(WAYS, r"mounted|[Mm]ount it|check the URL|same backup=|another ring|earlier ring")
def put_the_backup_back(case):
    return case.undoing(DISPLACED, [RING_BACKUP], machine=None)


@way(
    WAYS,
    r"choose one copy|same (folder|bucket|backup=)|use this backup|make that one"
    r"|[Cc]orrect ((\S+ )*backup=|the path)",
)
def correct_the_workers_backup(case):
    return case.undoing([CLONED], [RING_BACKUP], machine=None)


@way(WAYS, r"[Pp]ermission|may not (write|read)|cannot be written|user access")
def grant_the_worker_access(case):
    return case.undoing([UNWRITABLE], [*WORKER_STORES, RING_BACKUP])


@way(WAYS, r"clone|other copy|another (process|copy)|its own (data|root)|another cluster")
def stop_the_cloned_worker(case):
    if any(each.clone for each in case.mishaps([CLONED], WORKER_STORES)):
        return case.undoing([CLONED], WORKER_STORES)
    return None


def _displaced(case, machine=...):
    return case.mishaps(DISPLACED, WORKER_STORES, machine=machine)


def _waive_other_roots(case, reason, machines):
    """Such a command gives up only what another root had.  A clone may have joined and served."""
    site = case.site
    for machine in machines:
        for mishap in site.past_mishaps:
            if mishap.action != UNWRITABLE and mishap.concerns(machine, ROOT):
                site.ledger.waive(reason, site.tenants_of([machine]), mishap.since)


def _has_no_backup(case):
    lost = (each for each in case.mishaps([MISSING], [RING_BACKUP], machine=None) if not each.undo)
    return any(case.site.ring_backup in each.places for each in lost)


def _is_original(case):
    return case.machine not in case.site.clones


def _give_up_disk(case, machine):
    for mishap in _displaced(case, machine):
        mishap.undo = None


def _start_afresh(case, machine):
    machine.stop()
    for store in WORKER_STORES:
        machine.stores[store].move_to(case.site.new_path("attic"))
    _give_up_disk(case, machine)
    machine.start()


def _run_when_expired(case, command):
    """The command asks for that patience itself."""
    for _ in range(8):
        done = case.operator.run(command)
        if not re.search("is still (running|alive)|try again", done.text):
            break
        time.sleep(1)
    return done


@way(WAYS, _uring(r"recover --ring \w+ --from BACKUP --lost \w+"))
def load_the_lost_workers_files(case):
    site = case.site
    name = case.command.split()[-1]
    machine = next((each for each in site.workers if each.name == name), None)
    if _has_no_backup(case) or (machine is not None and not _displaced(case, machine)):
        return None

    def take():
        if machine is not None:
            machine.stop()
        done = _run_when_expired(case, case.command)
        if absent := re.search(r"name them with --lost: ([\w, ]+)", done.text):
            lost = [it for it in site.workers if it.name in absent[1] and _displaced(case, it)]
            done = case.operator.run(case.command + "".join(f" --lost {it}" for it in lost))
        if machine is not None:
            _start_afresh(case, machine) if "about to" in done.text else machine.start()

    return take


@way(WAYS, r"(?P<command>uring ring recover [^\n#]*--lost \w+ && mv [^\n#]+)")
def load_the_newer_backup(case):
    if not (_is_original(case) and _displaced(case)):
        return None

    def take():
        case.machine.stop()
        _run_when_expired(case, case.command.strip())
        _give_up_disk(case, case.machine)
        case.machine.start()

    return take


@way(WAYS, r"(?<!&& )(?P<command>rm \S+/backup(-sequence-\w+)?\.json)")
def keep_this_disk(case):
    has_clone = any(each.name == case.machine.name for each in case.site.clones)
    if has_clone or not case.site.has_had_mishap:
        return None

    def take():
        case.operator.run(case.command)
        for mishap in _displaced(case):
            tenants = case.site.tenants_of([case.machine])
            case.site.ledger.waive("the operator keeps an older disk", tenants, mishap.since)
        _give_up_disk(case, case.machine)

    return take


@way(WAYS, r"(keep these files|keep this pair), run:\s+(?P<command>rm \S+)")
def keep_these_files(case):
    is_useless = any(each.since == -math.inf for each in _displaced(case))
    if is_useless or not any(each.concerns(case.machine) for each in case.site.past_mishaps):
        return None

    def take():
        case.machine.stop()
        case.operator.run(case.command)
        _waive_other_roots(case, "the operator keeps a replaced root", [case.machine])
        _give_up_disk(case, case.machine)
        case.machine.start()

    return take


def _is_from_staging(case):
    """Return whether the alarm is about a directory that really comes from another cluster."""
    if "comes from another cluster" not in case.alarm.text:
        return False
    mishaps = (each for each in case.site.past_mishaps if each.action == FOREIGN)
    was_attached = any(each.concerns(case.machine, DIRECTORY) for each in mishaps)
    return was_attached or f" {STRANGER} " in case.command


@way(WAYS, _uring(r"dismiss --ring \w+ \w+ [0-9a-f]{16}"))
def dismiss_this_directory(case):
    return (lambda: case.operator.run(case.command)) if _is_from_staging(case) else None


@way(WAYS, _uring(r"accept --ring \w+ \w+ [0-9a-f]{16}"))
def accept_this_directory(case):
    if _is_from_staging(case):
        return None
    has_clone = any(each.name == case.machine.name for each in case.site.clones)
    if has_clone or not case.site.has_had_mishap or any(it.undo for it in _displaced(case)):
        return None

    def take():
        case.operator.run(case.command)
        if "gives up the other copy's writes" in case.alarm.text:
            _waive_other_roots(case, "an accepted directory", [case.machine])
        case.machine.start()

    return take


@way(WAYS, r"to start afresh, delete both its data and its directory")
def start_afresh(case):
    if not _is_original(case):
        return None
    if any(each.undo for each in _displaced(case)):
        return case.undoing(DISPLACED, WORKER_STORES)
    return (lambda: _start_afresh(case, case.machine)) if case.site.has_had_mishap else None


def _all_run(case):
    return all(each.is_running for each in case.site.workers)


@way(WAYS, r"(?m)^(?P<command>uring ring recover --ring \w+)$")
def resume_the_ring(case):
    if not (case.site.has_had_mishap and _all_run(case)):
        return None
    return lambda: case.operator.run(case.command)


@way(WAYS, _uring(r"recover --ring \w+ --force") + r"(?! --prefer)")
def force_a_recovery(case):
    of_disks = case.mishaps(stores=[DATA, *WORKER_STORES], machine=None)
    is_reversible = any(each.undo for each in of_disks)
    is_last = "suspended" not in case.alarm.text or "disputed" in case.alarm.text
    is_due = is_last or case.operator.has_tried(resume_the_ring)
    if is_reversible or not (case.site.has_had_mishap and _all_run(case) and is_due):
        return None

    def take():
        done = case.operator.run(case.command)
        if choice := re.search(r"copies on (.*?)\.  .*(uring ring .* --prefer) WORKER", done.text):
            own = [it for it in case.site.workers if not _displaced(case, it)]
            for worker in [it for it in own if it.name in choice[1].split(", ")][:1]:
                done = case.operator.run(f"{choice[2]} {worker}")
        if not done.code:
            _waive_other_roots(case, "a forced recovery", case.site.workers)

    return take


@way(WAYS, _uring(r"recover --ring \w+ --from BACKUP --everything"))
def load_everything(case):
    site = case.site
    if _has_no_backup(case) or not all(_displaced(case, each) for each in site.workers):
        return None
    if "there is no ring" in case.alarm.text and not has_lost_the_cluster(case):
        return None

    def take():
        for worker in site.workers:
            worker.stop()
        _run_when_expired(case, case.command)
        for worker in site.workers:
            _start_afresh(case, worker)

    return take


@way(WAYS, r"gone for good, run uring ring recover --from,")
def take_the_backup_over(case):
    """A worker needs its directory for that, so an old root alone does not help."""
    lost = (case.mishaps([MISSING], [DIRECTORY], machine=each) for each in case.site.workers)
    if not all(any(not it.undo for it in mishaps) for mishaps in lost):
        return None
    command = f"uring ring recover --ring {RING} --from BACKUP --everything"
    return load_everything(case._replace(command=command))


@way(WAYS, _uring(r"recover --ring \w+ --from BACKUP --skip-damaged"))
def skip_the_damage(case):
    """A copy of a backup that is in use can lack files, as can one that was replaced meanwhile."""
    mishaps = case.mishaps(DISPLACED, [RING_BACKUP], machine=None)
    if not mishaps or any(each.undo for each in mishaps):
        return None

    def take():
        left_out = re.findall(r"leaving out \d+/(\w+)/", case.operator.run(case.command).text)
        case.site.ledger.waive("a recovery has left a damaged file out", left_out)

    return take


@way(WAYS, r"To give them up now, run:\s+(?P<command>.*)")
def give_up_the_damaged_states(case):
    """They can date from an earlier step, because the check runs only once a step is overdue."""
    backup = case.site.ring_backup
    if not case.site.has_swapped_backup:
        return None
    if isinstance(backup, Folder):
        return lambda: case.operator.run(case.command)
    return lambda: backup.delete(re.findall(rf"aws s3 rm {backup}/(\S+)", case.command))


@way(WAYS, r"abandon (the worker|--ring)")
def abandon_the_worker(case):
    site = case.site
    lost = [it for it in site.workers if _displaced(case, it) and case.machine in (None, it)]
    is_final = all(not each.undo for machine in lost for each in _displaced(case, machine))
    if not (lost and is_final and _has_no_backup(case)):
        return None

    def take():
        lost[0].stop()
        if not _run_when_expired(case, f"uring ring abandon --ring {RING} {lost[0]}").code:
            site.ledger.waive("an abandoned worker", site.tenants_of(lost[:1]))
            site.has_moved_vnodes = True
        _start_afresh(case, lost[0])

    return take


@way(WAYS, _uring(r"discard --ring \w+ \w+"))
def discard_the_copies(case):
    is_due = "recover the ring first" not in case.alarm.text and case.machine is not None
    if not (is_due and (case.site.has_had_mishap or case.mishaps([ROLLED_BACK]))):
        return None

    def take():
        case.machine.stores[ROOT].copy_to(case.site.new_path("attic"))  # "save what you need"
        case.operator.run(case.command)

    return take


def _was_begun_in_a_mount_point(case):
    """The right disk is back, but the workers had not written to it yet."""
    past = (each for each in case.site.past_mishaps if each.concerns(None, RING_BACKUP))
    is_mounted = not case.mishaps(DISPLACED, [RING_BACKUP], machine=None)
    was_displaced = any(each.action in DISPLACED for each in past)
    return was_displaced and is_mounted and case.site.ring_backup.is_empty()


@way(WAYS, r"To begin a new backup there|does not exist")
def begin_a_new_backup(case):
    site = case.site
    if not (_has_no_backup(case) or _was_begun_in_a_mount_point(case)):
        return None

    def take():
        site.ring_backup.create()
        site.backups_begun += 1
        for worker in site.workers:
            (worker.stores[DIRECTORY].path / "backup.json").unlink(missing_ok=True)

    return take
