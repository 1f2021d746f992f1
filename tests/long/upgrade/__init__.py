"""A rolling upgrade of real nodes from the previous release, under load: ``tox -e upgrade``.

``scenario.py`` has the steps, ``participant.py`` the clients, and ``checks.py`` the verdict.
``job_worker.py`` and ``job_checks.py`` do the same for timers and schedules.
"""
