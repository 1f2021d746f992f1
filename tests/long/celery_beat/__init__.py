"""Real beats and workers of Celery, with Redis and PostgreSQL."""
