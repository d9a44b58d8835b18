"""Linux machines in network and mount namespaces, which an operator reaches with ssh and scp.

Each has its own /etc, /opt and /var/lib, so accounts and file modes are real. `bin/` has stand-ins
for ssh, scp and systemctl. The last runs a unit's command as its user, without its sandbox.
"""

import os
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.interop.topology import Topology

_BOOT = """
mount -t tmpfs tmpfs layers
for folder in etc opt; do
    mkdir layers/$folder layers/$folder.work
    mount -t overlay -o lowerdir=/$folder,upperdir=layers/$folder,workdir=layers/$folder.work overlay /$folder
done
mkdir -m 755 lib
mount --bind lib /var/lib
mount -t tmpfs tmpfs /run
rm -f /etc/hosts
cp ../hosts /etc/hosts
# Our environment may reach its Python through a link in a private folder, as with pyenv. The services'
# users could not follow that, so this one has the same packages and names the real file.
python=$(realpath "$0/bin/python")
rm -rf /opt/barnabas
mkdir -m 755 /opt/barnabas /opt/barnabas/bin
ln -s "$0/lib" /opt/barnabas/lib
ln -s "$python" /opt/barnabas/bin/python
echo "home = ${python%/*}" >/opt/barnabas/pyvenv.cfg
printf '#!/opt/barnabas/bin/python\\n' | cat - "$0/bin/barnabas" >/opt/barnabas/bin/barnabas
chmod 755 /opt/barnabas/bin/barnabas
echo ready
read -r _
"""


class Site:
    def __init__(self, folder):
        self.folder = folder
        path = f"{Path(__file__).with_name('bin')}:{sys.prefix}/bin:{os.environ['PATH']}"
        self.env = {"PATH": path, "SITE": str(folder), "LANG": "C.UTF-8", "HOME": str(folder)}

    def popen(self, script, on="laptop"):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.Popen(["ssh", on, f"set -e\n{script}"], env=self.env, text=True, **pipes)

    def run(self, script, on="laptop", code=0):
        with self.popen(script, on) as process:
            output = process.communicate()[0]
        assert process.returncode == code, f"{script}\n{output}"
        return output


@contextmanager
def site(folder, hosts):
    """`hosts`, and a laptop that routes between them. All their processes end with the block."""
    names = [f"10.9.{n}.2 {host}\n" for n, host in enumerate(hosts)]
    (folder / "hosts").write_text("127.0.0.1 localhost\n" + "".join(names))
    with Topology() as net, ExitStack() as stack:
        net.machine("laptop")
        net.forward("laptop")
        for n, host in enumerate(hosts):
            net.machine(host)
            net.cable("laptop", f"10.9.{n}.1/24", host, f"10.9.{n}.2/24")
            net.route(host, "10.9.0.0/16", f"10.9.{n}.1")
        for host in ("laptop", *hosts):
            (folder / host / "layers").mkdir(parents=True)
            # The laptop must see the other machines' processes, to enter their namespaces.
            own_pids = [] if host == "laptop" else ["-pf", "--mount-proc"]
            boot = [*net.on(host), "unshare", "-m", *own_pids, "bash", "-ec", _BOOT]
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            init = subprocess.Popen([*boot, sys.prefix], cwd=folder / host, **pipes)
            assert stack.enter_context(init).stdout.readline() == b"ready\n"
            (folder / f"{host}.pid").write_text(str(init.pid))
        yield Site(folder)
