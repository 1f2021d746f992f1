"""Lists all commands, and says why most of them need no confirmation."""

import click

from uring.cli.main import main

NEED_NOT_ASK = {
    "they only read the cluster": (
        "get, list, watch, export, status, doctor, incident, backup, docs, files, completion, "
        "locks list, locks show, schedules list, schedules show, timers history, timers list, "
        "timers show, lease list, lease show, assignments list, assignments show, partitions list, "
        "partitions moves, partitions show, ring list, ring owner, ring plan, ring restore, "
        "ring show, ring wait, routers list, routers owner, routers show, members list, token list"
    ),
    "they overwrite or delete only what their arguments or their input name": (
        "put, cas, txn, copy, import, bench, locks break, schedules remove, timers cancel, "
        "timers keep, timers set, timers set-many, lease revoke, assignments add, "
        "assignments remove, members remove, token remove"
    ),
    "they delete no data": (
        "lock, elect, cron, run, up, init, schedules pause, schedules resume, schedules run, "
        "work items, work partitions, work timers, "
        "timers pause, timers resume, timers retry, timers trigger, "
        "lease grant, lease keep-alive, partitions drain, partitions end-wait, partitions pause, "
        "partitions resize, partitions resume, partitions undrain, ring dismiss, ring upgrade, "
        "members add, members promote, members transfer, token add"
    ),
    "the workers hand their data over": "ring add, ring commit, ring remove",
    "it sets the previous data aside": "restore",
}


def all_commands(command=main, words=()):
    """Return each command that is not a group, by its name."""
    if not isinstance(command, click.Group):
        return {" ".join(words): command}
    context = click.Context(command)
    found = {}
    for name in command.list_commands(context):
        found |= all_commands(command.get_command(context, name), (*words, name))
    return found
