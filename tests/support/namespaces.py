"""Network namespaces on a bridge that leads nowhere else, within those of ``contrib.sandbox``."""

from contrib.sandbox import run


def add_bridge(address):
    """Create the bridge, on which this process has ``address``."""
    # Names of network namespaces are mounts below /run: this one is nobody else's.
    run("mount", "-t", "tmpfs", "none", "/run")
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "hub", "up", "type", "bridge")
    run("ip", "address", "add", f"{address}/24", "dev", "hub")


def add_namespace(name, address, link):
    """Create a namespace whose interface eth0 is connected to the bridge by ``link``."""
    run("ip", "netns", "add", name)
    run("ip", "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", name)
    run("ip", "link", "set", link, "master", "hub", "up")
    run("ip", "-n", name, "address", "add", f"{address}/24", "dev", "eth0")
    for interface in ("lo", "eth0"):
        run("ip", "-n", name, "link", "set", interface, "up")
