"""The tests of ``uring.integrations.django``.

Django's settings are global, so the files ``project/cases_*.py`` run in processes of their own,
under Django's test runner or pytest.  ``test_project.py`` starts them, and ``cases.py`` lets
``bin/test`` select them by name.
"""
