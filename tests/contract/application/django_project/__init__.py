"""The settings and models of the Django project."""
