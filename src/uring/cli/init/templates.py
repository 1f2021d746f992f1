"""Templates for the files that ``uring init`` writes."""

import re
from collections.abc import Mapping, Sequence
from importlib.resources import files
from string import Template

from uring.cli.init.addresses import Address

_CERTIFICATES = """\
peer-ca = "${config_dir}/ca.pem"
peer-cert = "${config_dir}/node.pem"
peer-key = "${config_dir}/node.key"\
"""


def node_configuration(node_id: int, address: Address, membership: str) -> str:
    """Return a node's uring.toml.  ``membership`` comes from :func:`forming` or :func:`joining`."""
    endpoint = f"ssl:{address.port}"
    if address.interface:
        endpoint += ":interface=" + address.interface.replace(":", r"\:")
    return f"""\
# Node {node_id}.  "twist uring --help" lists all options.
id = {node_id}
advertise = "{address}"
# Clients and other nodes use this port, both with the certificate below.
endpoint = '{endpoint}'
# The systemd unit uses /var/lib/uring instead.
data-dir = "${{config_dir}}/data"

{_CERTIFICATES}

{membership}"""


def container_configuration(node_id: int, address: Address, membership: str) -> str:
    """Like :func:`node_configuration`, but with the container image's paths."""
    return f"""\
# Node {node_id}.  "twist uring --help" lists all options.
id = {node_id}
advertise = "{address}"
endpoint = "ssl:{address.port}"
# For health checks, which present no client certificate.
http = "ssl:9080"
data-dir = "/data/node"
backup-dir = "/backups"

{_CERTIFICATES}

{membership}"""


def manifest(name: str, **values: str) -> str:
    """Load a template from ``manifests/``, and fill in each ``${key}`` from ``values``."""
    text = (files("uring.cli.init") / "manifests" / name).read_text("utf-8")
    return Template(text).safe_substitute(values)


def forming(members: Mapping[int, Address], token_digest: str) -> str:
    """Return the TOML options with which the initial nodes form a cluster."""
    cluster = ",".join(f"{node_id}={address}" for node_id, address in members.items())
    return f"""\
# These options can stay: they create a cluster only if all its nodes report empty disks.
initial-cluster = "{cluster}"
initial-wait-for-all = true
initial-token = "{token_digest}"
"""


def joining(peers: Sequence[Address]) -> str:
    """Return the TOML options for a node that joins a running cluster."""
    return "peers = [{}]\n".format(", ".join(f'"{each}"' for each in peers))


def admin_settings(addresses: Sequence[Address]) -> str:
    return f"""\
# Settings for the uring command.  The token has the admin role, so keep it secret.
{_cluster(addresses)}
token-file = "${{config_dir}}/token"
"""


def client_settings(name: str, addresses: Sequence[Address]) -> str:
    return f"""\
# Settings for the uring command as the client {name}.  Set URING_SETTINGS to the path of this file.
{_cluster(addresses)}
cert = "${{config_dir}}/client.pem"
key = "${{config_dir}}/client.key"
"""


def _cluster(addresses: Sequence[Address]) -> str:
    endpoints = ", ".join(f'"https://{each}"' for each in addresses)
    return f'endpoints = [{endpoints}]\nca = "${{config_dir}}/ca.pem"'


def systemd_unit() -> str:
    """Return the packaged systemd unit, adapted for a private key that only root can read."""
    unit = (files("uring.server") / "deployment/systemd/uring.service").read_text("utf-8")
    # Remove the configuration check in ExecStartPre=.  The check needs the private key, and some
    # systemd versions do not pass credentials to ExecStartPre=.
    unit = re.sub(r"(?m)^ExecStartPre=.*\n", "", unit[unit.index("[Unit]") :])
    unit = re.sub(r"(?m)^# The secret that nodes.*\n(?:#.*\n)*", "", unit)
    unit = re.sub(
        r"(?m)^ExecStart=.*",
        r"LoadCredential=node.key:/etc/uring/node.key\n"
        r"\g<0> --peer-key ${CREDENTIALS_DIRECTORY}/node.key",
        unit,
    )
    return f"""\
# One uring node.  It expects uring in the virtual environment /opt/uring, and the other files of
# this folder in /etc/uring.
{unit}"""
