"""A service that changes accounts under a lock, written for Flask, FastAPI and Celery.

Each program finds the cluster in the variable URING_ENDPOINTS.  All can run at the same time.
"""
