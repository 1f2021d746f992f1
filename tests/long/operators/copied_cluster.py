"""All nodes' disks are copied, as for a test of an upgrade, and started on other ports."""

import json

from tests.long.operators import alarms, routine
from tests.long.operators.operator import Fault
from tests.long.operators.site import ONE
from tests.long.operators.stores import DATA, NODE_BACKUP, copy_tree
from tests.support.waiting import wait_until


def copied_cluster(site, chance, operator):
    if site.shape == ONE:  # the table has the clone of a whole machine
        routine.kill(site, chance, operator)
        return
    copies = [_copy_of(site, node) for node in site.nodes]
    for copy in copies:
        copy.members = copies
    # A copy can take the place of a member most easily while that one is down.
    down = chance.sample(site.nodes, chance.choice((0, 1)))
    site.tell(f"a copy of the cluster starts on other ports; down: {[*map(str, down)]}")
    for node in down:
        node.stop()
    for copy in copies:
        copy.start()
    for copy in copies:
        wait_until(lambda it=copy: not it.is_running or "serves at" in it.output, "the refusal")
        if "--moved-from" not in copy.output:
            raise Fault(f"{copy} was not refused: {alarms.last_words(copy)}")
    for node in down:
        node.start()
    _check_addresses(site, copies)


def _copy_of(site, node):
    copy = node.twin(f"the copy of {node}")
    site.callback(copy.kill)
    copy.stores[NODE_BACKUP] = site.new_node_backup()
    copy_tree(site.snapshots[-1].copies[node.name, DATA], copy.stores[DATA].path)
    return copy


def _check_addresses(site, copies):
    def members():
        done = site.run("uring --json members")
        return not done.code and json.loads(done.stdout)

    listed = json.dumps(wait_until(members, "the members"))
    if displacing := [str(each) for each in copies if f'"{each.address}"' in listed]:
        raise Fault(f"the cluster has recorded the address of {', '.join(displacing)}")
