"""A service whose tenants have a trial and a daily report.  Start with ``app.py``."""
