"""The application for Django's ``INSTALLED_APPS``.

Start with ``__init__.py``.
"""
