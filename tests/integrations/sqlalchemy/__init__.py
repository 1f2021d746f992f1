"""The integration for SQLAlchemy.  The races of the outbox are tested in the Django project."""
