"""Other versions of PostgreSQL than Debian's, from conda-forge. Only release tests use them."""

from tests.interop.connect.databases import Postgres
from tests.interop.installs import install_conda
from tests.support.paths import REPOSITORY


class PostgresOfVersion(Postgres):
    """Installs that major version at its first use."""

    def __init__(self, version):
        self.version = version

    def initialise(self):
        _, *arguments = super().initialise()
        home = (REPOSITORY / ".cache").resolve() / f"postgresql-{self.version}"
        self.bin = install_conda(home, f"postgresql={self.version}")
        return [self.bin / "initdb", *arguments]
