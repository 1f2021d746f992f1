"""Run it: ``python -m tests.long.routers.existing [SCENARIO...]``."""

import asyncio
import os
import secrets
from functools import partial
from itertools import product

from tests.long.routers.existing import drains, endurance, fastapi_commands, libraries, setups
from tests.long.routers.site import running_site, three_nodes
from tests.long.runner import Parser, Report
from tests.support.servers import require_servers

NO_TELEMETRY = {
    "DO_NOT_TRACK": "1",
    "GRADIO_ANALYTICS_ENABLED": "False",
    "HF_HUB_DISABLE_TELEMETRY": "1",
    "HF_HUB_OFFLINE": "1",
    "MARIMO_SKIP_UPDATE_CHECK": "1",
    "OTEL_SDK_DISABLED": "true",
    "STREAMLIT_BROWSER_GATHER_USAGE_STATS": "false",
    "TRACELOOP_TELEMETRY": "false",  # Chainlit depends on it
}


def all_scenarios():
    """Yield the name, the function and the cluster of each."""
    for choice in product(libraries.APPLICATIONS, libraries.LAYOUTS):
        yield "-".join(choice), partial(libraries.library, *choice), setups.one_node
    yield "mcp_sse-full", libraries.full_sse_worker, setups.one_node
    for name in fastapi_commands.WORKERS:
        yield f"fastapi-{name}", partial(fastapi_commands.command, name), setups.one_node
    for choice in product(drains.APPLICATIONS, drains.DEPLOYMENTS):
        if choice not in drains.NEVER_IDLE:
            yield "-".join(["drain", *choice]), partial(drains.drain, *choice), setups.one_node
    yield "no-drain", drains.no_drain, setups.one_node
    yield "outage", endurance.outage, three_nodes
    for scenario in (endurance.kill, endurance.many, endurance.carts):
        yield scenario.__name__, scenario, setups.one_node
    rolling = partial(drains.drain, "sessions", "rolling")
    for name, scenario in (("kill", endurance.kill), ("drain", rolling)):
        yield f"{name}-etcd", scenario, setups.etcd
        yield f"{name}-older-nodes", scenario, setups.older_nodes
        yield f"{name}-client", setups.with_only_the_client(scenario), setups.one_node


if __name__ == "__main__":
    scenarios = {name: rest for name, *rest in all_scenarios()}
    parser = Parser(__doc__, scenarios)
    parser.add_size("--outage-seconds", "outage", 180, "how long no node answers")
    parser.add_size("--sessions", "many", 100_000, "new sessions; far fewer reveal no leak")
    parser.add_size("--idle-seconds", "carts", 600, "how long no request arrives")
    asked = parser.parse_args()
    require_servers("nginx")
    os.environ.update(NO_TELEMETRY, MCP_STATE_KEY=secrets.token_hex(32))
    with Report() as report:
        for name in asked.scenarios:
            scenario, cluster = scenarios[name]
            with report.scenario(name) as directory, running_site(directory, cluster) as site:
                report.check(asyncio.run(scenario(site, **asked.sizes[name])))
