"""The charts of real nodes agree with the log of the jobs."""

import json
from collections import Counter
from datetime import UTC, datetime

from tests.integration.browsing import BrowserTestCase
from tests.selection import slow
