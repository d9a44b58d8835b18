"""The Dockerfile, built on a stand-in base and run by podman."""

import pytest

from tests.interop.containers import scenarios
from tests.interop.containers.engine import built_image

pytestmark = [pytest.mark.interop, pytest.mark.timeout(1800)]


@pytest.mark.release
@pytest.mark.usefixtures("kcat")
def test_the_image_is_built_and_runs(tmp_path):
    """`test_image_services.py` has the other scenarios, on Debian's base."""
    with (
        built_image(on_debian=False) as podman,
        scenarios.containers(podman, tmp_path) as (network, start),
    ):
        scenarios.keeps_its_records(network, start)
