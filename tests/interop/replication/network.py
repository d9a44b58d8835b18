"""A network whose links can be cut: a namespace for each node, joined by a bridge.

The calling process must be alone in a network namespace of its own (`ISOLATED`), so nothing here
touches the machine's network, and all of it ends with the process. Clients run beside the bridge.
"""

import os
import shutil
import socket
import subprocess

ISOLATED = ("unshare", "--user", "--map-root-user", "--net")
SUBNET = "10.77.0"
CLIENTS = 254
"""The clients' end of a link."""
NOBODY = "02:00:00:00:00:ff"
"""A hardware address that no interface has: packets for it vanish without an error."""
PATH = f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin"


def available() -> bool:
    """Whether this user may make network namespaces, with bridges and veth pairs."""
    ip = shutil.which("ip", path=PATH)
    if ip is None or not (shutil.which("unshare") and shutil.which("nsenter")):
        return False
    script = f"{ip} link add br0 type bridge && {ip} link add veth0 type veth peer name veth1"
    done = subprocess.run([*ISOLATED, "sh", "-c", script], capture_output=True, check=False)
    return done.returncode == 0


class Network:
    def __init__(self, node_ids):
        assert "barnabas0" not in dict(socket.if_nameindex()).values()
        routes = self._ip(CLIENTS, "route show")
        assert not routes, f"start this under `{' '.join(ISOLATED)}`"
        self._holders = {}
        self._cut = []
        self._ip(CLIENTS, "link set lo up", "link add barnabas0 type bridge")
        self._ip(
            CLIENTS, f"addr add {self.host(CLIENTS)}/24 dev barnabas0", "link set barnabas0 up"
        )
        for node_id in node_ids:
            self._add(node_id)

    def _add(self, node_id):
        holder = self._holders[node_id] = subprocess.Popen(
            ["unshare", "--net", "sh", "-c", "echo; exec cat"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        holder.stdout.readline()
        self._ip(
            CLIENTS,
            f"link add node{node_id} type veth peer name eth0 netns {holder.pid}",
            f"link set node{node_id} master barnabas0 up",
        )
        self._ip(node_id, "link set lo up", f"addr add {self.host(node_id)}/24 dev eth0")
        self._ip(node_id, "link set eth0 up")

    def host(self, end):
        return f"{SUBNET}.{end}"

    def enter(self, end):
        """What to put in front of a command to run it there."""
        return (
            [] if end == CLIENTS else ["nsenter", "--target", str(self._holders[end].pid), "--net"]
        )

    def _ip(self, end, *commands):
        command = [*self.enter(end), shutil.which("ip", path=PATH), "-batch", "-"]
        text = "".join(f"{each}\n" for each in commands)
        return subprocess.run(
            command, input=text, text=True, check=True, stdout=subprocess.PIPE
        ).stdout

    def _device(self, end):
        return "barnabas0" if end == CLIENTS else "eth0"

    def cut(self, one, other):
        """Drop every packet between two ends, in both directions."""
        for source, target in ((one, other), (other, one)):
            where = f"{self.host(target)} dev {self._device(source)}"
            self._ip(source, f"neigh replace {where} lladdr {NOBODY} nud permanent")
            self._cut.append((source, where))

    def heal(self):
        while self._cut:
            source, where = self._cut.pop()
            self._ip(source, f"neigh del {where}")

    def close(self):
        for holder in self._holders.values():
            holder.communicate()
