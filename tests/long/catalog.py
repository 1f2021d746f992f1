"""The runs of ``tox -e long``.  A run that needs more packages has its own section in tox.ini."""

from typing import NamedTuple


class Run(NamedTuple):
    command: str
    """A module of this package, and the arguments that it always gets."""
    description: str
    defaults: str = ""
    """The arguments that it gets if the user gives none."""

    def python_arguments(self, given):
        module, *fixed = self.command.split()
        return ["-m", f"{__package__}.{module}", *fixed, *(given or self.defaults.split())]


RUNS = {
    "assignments": Run("assignments", "Serve changing items while workers are killed and paused"),
    "backups": Run("backups", "Restore a ring's files after kills, lost disks and power cuts"),
    "benchmarks": Run("benchmarks", "Check that each benchmark's program works", "-j3"),
    "buckets": Run("backups.buckets", "Restore a ring's files from an S3 bucket that misbehaves"),
    "conformance": Run("conformance", "Run the scripts of etcd's Raft library; needs its checkout"),
    "etcd-faults": Run("etcd_faults", "Run recipes on three members of etcd under 2,000 faults"),
    "events": Run("events", "Count events in the Twisted example while its workers are disturbed"),
    "examples": Run("examples", "Take locks in Flask, FastAPI and Celery while nodes are killed"),
    "failover": Run("failover", "Compare failover times with their targets"),
    "faults": Run("faults", "Inject faults into real nodes"),
    "flood": Run("flood", "Flood one node of three while others use the cluster"),
    "items": Run("items", "Add and remove items in database transactions, under faults"),
    "limits": Run("limits", "Measure how long the largest legal requests delay others"),
    "mixed-workers": Run(
        "upgrade.mixed_workers", "Kill workers of this and the latest release; needs git's history"
    ),
    "operators": Run("operators", "Copy, restore and unmount all stores; needs git's history"),
    "outbox": Run("outbox", "Change timers in database transactions, under faults"),
    "partitions": Run("partitions", "Kill, pause and cut off workers that share partitions"),
    "power-cuts": Run(
        "power_cuts", "Cut the power of large nodes during compactions and snapshots; needs root"
    ),
    "protections": Run(
        "protections", "Check that each disk fault test fails without its protection; needs root"
    ),
    "quota": Run("quota", "Let 28,000 timers fail, and drain a full cluster after an outage"),
    "recipes": Run("recipes", "Run schedules, locks and elections while processes are killed"),
    "recovery": Run("recovery", "Take the cluster or PostgreSQL back in time, and repair it"),
    "rings": Run("rings", "Add, remove and kill a ring's workers, and restore their cluster"),
    "runs": Run("runs", "Disturb the workers of examples/runs; needs PostgreSQL and nginx"),
    "samples": Run("samples", "Open the stored data of every release", "-j3"),
    "schema": Run("schema", "Check a real cluster against its OpenAPI description"),
    "shop": Run("shop", "Kill the processes of the Django example; needs Redis and PostgreSQL"),
    "sim": Run("sim", "Simulate clusters", "--seeds 1000"),
    "sim-jobs": Run("sim --layer jobs", "Simulate jobs", "--seeds 2000"),
    "sim-orders": Run("sim --layer orders", "Simulate loads from a backup", "--seeds 1000"),
    "sim-rings": Run("sim --layer rings", "Simulate ring workers", "--seeds 2000"),
    "sim-routers": Run("sim --layer routers", "Simulate routers", "--seeds 2000"),
    "sim-sessions": Run("sim --layer sessions", "Simulate session routers", "--seeds 2000"),
    "trials": Run("trials", "Kill the workers of the FastAPI example; needs PostgreSQL"),
    "upgrade": Run(
        "upgrade", "Upgrade nodes from the latest release, and go back; needs git's history"
    ),
    "upgrade-ring": Run(
        "upgrade.named_ring", "Upgrade a named ring's workers under load; needs git's history"
    ),
    "watching": Run("watching", "Disconnect a subscriber while keys change and nodes are killed"),
    "work": Run("work", "Disturb workers in JavaScript and Python that share work; needs Node.js"),
}
