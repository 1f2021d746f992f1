"""Real beats of Celery, which are killed while they send."""
