"""Tiered storage in SeaweedFS's S3."""

import pytest

from barnabas.host.object_stores import open_object_store
from tests.interop.connectors.seaweedfs import KEY, SECRET, seaweedfs
from tests.server.tiers.journey import check_journey

pytestmark = [
    pytest.mark.interop,
    pytest.mark.usefixtures("libraries"),
    pytest.mark.filterwarnings("ignore"),
]


def test_a_topic_is_tiered_to_a_bucket_in_multipart_uploads(tmp_path):
    with seaweedfs(tmp_path) as (endpoint, _):
        options = {"endpoint": endpoint, "access_key_id": KEY, "secret_access_key": SECRET}
        settings = {
            "barnabas.remote.url": "s3://lake/tiers",
            "barnabas.remote.options": ",".join(f"{name}={at}" for name, at in options.items()),
        }
        store = open_object_store("s3://lake/tiers", options)
        check_journey(settings, store, tmp_path, segment_bytes=10 << 20)
