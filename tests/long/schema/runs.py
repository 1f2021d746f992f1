"""The options of schemathesis, and how its command is run."""

import json
import os
import sys
from pathlib import Path
from typing import Any

from attrs import frozen
from twisted.internet.utils import getProcessOutputAndValue

from tests.support.nodes import FROM_REVISION_1

WITH_CONDITIONS = """\
[checks.positive_data_acceptance]
expected-statuses = ["2xx", "3xx", 401, 403, 404, 409, 412, 422, 429]
"""
"""A well-formed request may be refused if it depends on the stored data."""

FOR_RINGS = """\
[[operations]]
include-path-regex = "^/rings/.*/(worker/.*|node.*|plan|commit)$"
parameters = { name = "users" }
checks.positive_data_acceptance.expected-statuses = ["2xx", 400, 401, 403, 404, 409, 429]

# With a fixed name, schemathesis would replace its invalid names, but still expect a refusal.
[[operations]]
include-path-regex = "^/rings/.*/vnode/"
checks.positive_data_acceptance.expected-statuses = ["2xx", 400, 401, 403, 404, 409, 429]

# These need a ring with hold, and another request may have created it without.
[[operations]]
include-path-regex = "^/rings/.*/(accept|discard|upgrade)$"
parameters = { name = "users" }
checks.positive_data_acceptance.expected-statuses = ["2xx", 401, 403, 404, 409, 412, 429]

[[operations]]
include-path-regex = "^/rings/(?!.*/((worker|vnode)/.*|node.*|plan|commit|accept|discard|upgrade)$)"
parameters = { name = "users" }

[[operations]]
include-path-regex = "^/routers/"
parameters = { name = "chats" }

[[operations]]
include-path-regex = "^/mring"
parameters = { ring = "mring" }
"""
"""A schema cannot say that a name must be printable, and the bodies of the steps are internal.
Named rings refuse additions and zones."""

FOR_RECIPES = """
[[operations]]
include-path-regex = "^/(timers/.*/set|rate-limits/.*|assignments/.*/list)$"
checks.positive_data_acceptance.expected-statuses = ["2xx", 400, 401, 403, 404, 409, 412, 429]

[[operations]]
include-path-regex = "^/assignments/.*/(add|remove)$"
checks.positive_data_acceptance.expected-statuses = ["2xx", 401, 403, 404, 409, 412, 422, 429]
"""
"""A schema cannot say which cron expressions or cursors are valid, or how high a cost may be."""

ALL = "examples,coverage,fuzzing,stateful"
EACH = "examples,coverage,fuzzing"
"""Without what goes from one operation to another."""
NODE_OPTIONS = ("--limit", "token_failures=1000000", FROM_REVISION_1)
"""Many wrong tokens then get 401 instead of 429, and small revisions do not get 410."""


@frozen
class Run:
    """One run of schemathesis."""

    port: int
    seed: int
    examples: int
    token: str = ""
    only: str = ""
    """A pattern of paths; empty for all."""
    skip: tuple[str, ...] = ()
    """Operations by their names."""
    phases: str = ALL
    document: Path | None = None
    """Another document than the one that the node serves."""
    config: str = ""
    request_seconds: float = 0.0
    """How long a stream is listened to; schemathesis's own ten seconds if it is 0."""

    def words(self) -> list[str]:
        """Return the command line."""
        base = f"http://127.0.0.1:{self.port}"
        where = [f"{base}/openapi.json"]
        if self.document is not None:
            where = [str(self.document), "--url", base]
        words = ["run", *where, "--no-color", "--checks", "all", "--phases", self.phases]
        words += ["--seed", str(self.seed), "--max-examples", str(self.examples), "--no-shrink"]
        words += ["--warnings", "off"]
        # It discards the history, after which most valid revisions would get 410.
        words += ["--exclude-path", "/revision/raise"]
        if self.request_seconds:
            words += ["--request-timeout", str(self.request_seconds)]
        if self.token:
            words += ["--header", f"Authorization: Bearer {self.token}"]
        if self.only:
            words += ["--include-path-regex", self.only]
        for name in self.skip:
            words += ["--exclude-operation-id", name]
        return words

    async def findings(self, directory: Path) -> str:
        """Run it in ``directory``; return what it says if it found anything, else nothing."""
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "schemathesis.toml").write_text(self.config + FOR_RINGS + FOR_RECIPES)
        out, err, code = await getProcessOutputAndValue(
            sys.executable,
            ["-m", "schemathesis.cli", *self.words()],
            env={**os.environ, "PYTHONPATH": ""},
            path=str(directory),
        )
        text = (out + err).decode("utf-8", "replace")
        return "" if code == 0 and "No issues found" in text else text


def with_conditions(document: bytes, but: str) -> bytes:
    """Return a document whose conditional headers are parameters like all others.

    All ``but`` one, since If-Match and If-None-Match are refused together.  Stamps are left out
    as well, because only those that the cluster has issued are valid.
    """
    found: dict[str, Any] = json.loads(document)
    # By a pattern of quoted texts schemathesis makes some that are not quoted.
    found["components"]["parameters"]["IfMatch"]["schema"] = {"enum": ["*", '"1"', '"2"', '"99"']}
    for item in (*found["paths"].values(), *found["components"]["pathItems"].values()):
        for operation in filter(lambda each: isinstance(each, dict), item.values()):
            more = operation.pop("x-conditions", [])
            left_out = f"/{but}", "/IdempotencyStamp"
            more = [each for each in more if not each["$ref"].endswith(left_out)]
            if more:
                operation.setdefault("parameters", []).extend(more)
    return json.dumps(found).encode()


def with_tokens(document: bytes) -> bytes:
    """Return a document as it is once there are tokens: what needs one cannot do without."""
    found: dict[str, Any] = json.loads(document)
    found["security"] = [{"token": []}]
    # After a removal with disable_auth, the cluster would rightly serve requests without a token.
    del found["paths"]["/tokens/{id}"]["delete"]["parameters"]
    return json.dumps(found).encode()
