"""Other versions of PostgreSQL than Debian's, from conda-forge. Only release tests use them."""

from tests.interop import outside
from tests.interop.connect.databases import Postgres


class PostgresOfVersion(Postgres):
    """Installs that major version at its first use."""

    def __init__(self, version):
        self.version = version

    def initialise(self):
        _, *arguments = super().initialise()
        version = outside.conda(f"postgresql-{self.version}", f"postgresql={self.version}")
        self.bin = version.need() / "bin"
        return [self.bin / "initdb", *arguments]
