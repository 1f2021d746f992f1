"""The example for FastAPI and SQLAlchemy."""
