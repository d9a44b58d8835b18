"""Other versions of PostgreSQL than Debian's, from conda-forge. Only release tests use them."""

import shutil
import subprocess

from tests.interop.connect.databases import Postgres
from tests.interop.fixtures import absent
from tests.support.paths import REPOSITORY


class PostgresOfVersion(Postgres):
    """Installs that major version at its first use."""

    def __init__(self, version):
        self.version = version

    def initialise(self):
        _, *arguments = super().initialise()
        home = (REPOSITORY / ".cache").resolve() / f"postgresql-{self.version}"
        if not (home / "bin" / "initdb").exists():
            if not shutil.which("micromamba"):
                absent("micromamba")
            install = ("create", "-q", "-y", "-p", home, "-c", "conda-forge")
            subprocess.run(["micromamba", *install, f"postgresql={self.version}"], check=True)
        self.bin = home / "bin"
        return [self.bin / "initdb", *arguments]
