"""The guide's ``fastapi`` commands use the router.  Without ``-e``, they do not start."""

import re

from tests.long.routers.existing import clients, libraries, sources
from tests.long.routers.existing.serving import Service, eventually
from tests.support.programs import Program, environment, python
from tests.support.servers import HOST, is_listening

WORKERS = {"dev": 1, "run": 3}


def _start(site, line):
    def create(name, port):
        program = Program(
            python("-m", *line.split(), f"--host={HOST}", f"--port={port}"),
            site.directory / f"{name}.log",
            env=environment(site.directory, URING_ENDPOINTS=site.nodes[0].address),
            cwd=site.directory,
            start_new_session=True,
        )
        program.name = name
        program.port = port
        return program

    return site.start_worker(create)


async def command(name, site):
    (line,) = re.findall(f"fastapi {name} .*", sources.FASTAPI_COMMANDS)
    service = Service(site, sources.CARTS)
    server = _start(site, line)
    await eventually(lambda: is_listening(server.port), f"`{line}` listens")
    await service.wait_for_workers(WORKERS[name])
    checks = await libraries.check_recipe(service, [clients.shopping])
    keys = service.count_keys()
    server.kill()
    bare = _start(site, line.replace("-e carts:app", "carts.py"))
    await eventually(lambda: "startup failed" in bare.output, "the startup fails")
    return [
        *checks,
        (f"the router has {keys} carts as keys", keys == libraries.SESSIONS),
        ("without -e, the log names that option", f"fastapi {name} -e" in bare.output),
    ]
