"""A secured node's files are closed to other accounts."""

import os
import sys

import pytest

from barnabas.launch.secure import closed_files, secured
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.cluster import cluster_properties

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="Windows has no modes")


@pytest.mark.parametrize(
    ("secure", "umask", "folder", "file"),
    [(True, 0o022, 0o700, 0o600), (True, 0o027, 0o750, 0o640), (False, 0o022, 0o755, 0o644)],
)
def test_old_and_new_files_are_closed_but_not_the_ca(tmp_path, secure, umask, folder, file):
    properties = cluster_properties(1, "localhost", 9092, {1: ("localhost", 9093)}, brokers=1)
    properties["log.dirs"] = str(tmp_path)
    before = os.umask(umask)
    try:
        (tmp_path / "_webhooks-0").mkdir()
        with_logins = secured(properties, tmp_path)
        with closed_files(BrokerConfig.from_properties(with_logins if secure else properties)):
            (tmp_path / "new").touch()
    finally:
        os.umask(before)
    modes = [(tmp_path / name).stat().st_mode & 0o777 for name in ("_webhooks-0", "new", "ca.pem")]
    assert modes == [folder, file, 0o644 & ~umask]
