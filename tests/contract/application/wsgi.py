"""The Django project's entry point for ``gunicorn --preload``."""

import time

from tests.contract.application import web, with_django
from uring.integrations.django import start_relay

application = web.application_for(with_django.handle_request)
start_relay()
# Like a large project's imports, this gives the relay time to connect before gunicorn forks.
time.sleep(1)
