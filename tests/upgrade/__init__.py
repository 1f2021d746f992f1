"""A rolling upgrade of real nodes from the previous release, under load: ``tox -e upgrade``.

``scenario.py`` has the steps, ``participant.py`` the clients, and ``checks.py`` the verdict.
"""
