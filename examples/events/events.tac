"""A worker: ``WORKER=a PORT=8000 twistd --pidfile= -ny events.tac``."""

import os
import sys

from twisted.application.service import Application

from uring.integrations.twisted import AsyncService

sys.path.insert(0, os.path.dirname(__file__))  # unless your code is an installed package
from events import main

application = Application("events")
service = AsyncService(main, ".", os.environ["WORKER"], int(os.environ["PORT"]))
service.setServiceParent(application)
