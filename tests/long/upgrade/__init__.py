"""A rolling upgrade and downgrade of three real nodes under load: ``tox -e long -- upgrade``.

The run starts from the latest release in ``tests/releases/releases.toml``.  Clients must not lose
any writes, locks or watch events.  Old and new workers must take over each other's jobs, and run
each attempt exactly once.  Old and new ring members keep handing vnodes to each other, and must
lose no write.

``scenario.py`` contains the steps, ``participant.py`` the clients, and ``checks.py`` the checks.
``job_worker.py`` and ``job_checks.py`` contain the workers and checks for timers and schedules.
``ring_worker.py`` and ``ring_checks.py`` contain those for the ring.
``mixed_workers.py`` is a separate run, which kills workers of both versions.
``named_ring`` is another one, which upgrades a named ring and its workers.
"""
