from pathlib import Path

import click

import uring


@click.command()
def files() -> None:
    """Print the folder that contains files for running uring on a server.

    \b
    uring.toml                   an example node configuration
    systemd/uring.service        a unit that runs a node
    systemd/uring.socket         optional: keeps the port open during a restart
    prometheus/uring.rules.yml   alerts
    grafana/uring.json           a dashboard

    For example: cp "$(uring files)/systemd/uring.service" /etc/systemd/system/
    """
    click.echo(Path(uring.__file__).parent / "server" / "deployment")
