"""Partitions, schedules, locks and settings on three members of etcd, under faults."""
