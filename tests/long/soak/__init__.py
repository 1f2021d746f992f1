"""A long run that checks nodes and clients for resource leaks: ``tox -e soak``.

Three nodes run with small caches and a short history. An asyncio client holds 200 uniquely named
locks at a time. The run also exercises watches, groups, timers, schedules, short-lived clients,
etcd's API and a blocking client with a witness. Node 3 is killed ten times. The other nodes are
never restarted, because a restart would hide leaks. Failed calls are counted but do not fail the
run.

Every second, the test samples each process's anonymous memory, open files and disk usage. Because
usage follows a sawtooth, the test compares averages over two periods: 30 to 50 % of the way through
the run, and the last 20 %. The test fails if usage grows by 5 %, but ignores growth of less than
one open file.

The nodes' queues of recent requests keep growing for about 260,000 turns.  With ``--turns`` below
about 900,000, the first period includes that growth, and the test can fail without a leak.
"""
