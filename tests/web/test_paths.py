"""No path that is served names something else to a proxy."""

import posixpath
from urllib.parse import unquote

from hypothesis import example, given
from hypothesis import strategies as st

from barnabas.web.paths import routed_path

PIECES = "/", "%2F", "%2f", ".", "..", "%2e", "%2E.", "a", "%61", "%25", "%FF", "\\", "%5C"


@given(st.lists(st.sampled_from(PIECES), max_size=12).map("".join))
@example("x/../../../webhooks/x")
@example("..%2F%2e%2e")
def test_a_served_path_keeps_its_segments_and_its_prefix(rest):
    sent = f"/stores/s/{rest}"
    steps = unquote(sent).replace("\\", "/").split("/")
    routed = routed_path(sent.encode(), unquote(sent))
    assert (routed is None) == (".." in steps)
    if routed is not None:
        assert f"{posixpath.normpath('/'.join(steps))}/".startswith("/stores/s/")
        assert routed.count("/") == sent.count("/")
