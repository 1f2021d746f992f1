"""The cases of the scenario ``orders``."""

from functools import partial

from tests.long.backups.load import send_all
from tests.long.backups.orders import copies, disks, machines, mistakes, rollbacks, sites
from tests.long.backups.orders.commands import KEEP_SECONDS
from tests.long.backups.site import PROGRAMS, running_site
from tests.long.runner import Parser, Report

OPTIONS = {"node_count": 3, "ttl": 10, "backup_interval": 2, "backup_keep": KEEP_SECONDS}


def three_situations(site, program):
    site.program = program
    yield from machines.lost_machine(site)
    yield from rollbacks.one_tenant(site)
    yield from rollbacks.one_vnode(site)
    yield from sites.application_first(site)


CASES = {
    **{program: partial(three_situations, program=program) for program in PROGRAMS},
    "only-paused": machines.only_paused,
    "killed-loader": machines.killed_loader,
    "lost-loader": machines.lost_loader,
    "killed-leader": machines.killed_leader,
    "restored-cluster": machines.restored_cluster,
    "restored-cluster-one-lost": machines.restored_cluster_and_lost_machine,
    "restored-cluster-all-lost": partial(sites.command_first, has_cluster_backup=True),
    "dropped-copy": copies.dropped_copy,
    "preferred-copy": copies.preferred_copy,
    "forgotten-replacement": copies.forgotten_replacement,
    "unreachable-backup": machines.unreachable_backup,
    "skip-damaged": machines.damaged_chunk,
    "start-empty": partial(machines.damaged_chunk, starts_empty=True),
    "wrong-commands": mistakes.wrong_commands,
    "killed-owner": rollbacks.killed_owner,
    "open-file": rollbacks.open_file,
    "abandoned": rollbacks.abandoned,
    "command-first": sites.command_first,
    "missing-backup": sites.missing_backup,
    "restored-successor": sites.restored_successor,
    "restored-successor-after-swap": partial(sites.restored_successor, step="mark"),
    "hanging-backup": sites.hanging_backup,
    "staging": sites.staging,
}
DISK_CASES = {"loader-power-cuts": disks.power_cuts, "loader-full-disk": disks.full_disk}
"""The scenario ``power`` runs these."""


def check_case(site, name):
    yield from (CASES | DISK_CASES)[name](site)
    send_all(site, "write")
    site.restores.expect_every_write()
    yield from site.check_end()


def run_case(report, name):
    with report.scenario(name) as directory, running_site(directory, **OPTIONS) as site:
        report.check(check_case(site, name))


if __name__ == "__main__":
    with Report() as report:
        for name in Parser(__doc__, CASES).parse_args().scenarios:
            run_case(report, name)
