"""The same tests run on this system's Python, and on Windows' Python under Wine."""

import os
import sys

import pytest

from tests.host.systems.terminal import Terminal
from tests.interop.windows import wine

# On Linux, other tests cover what these would, so CI does not repeat them there.
_HERE = pytest.mark.release if sys.platform == "linux" else pytest.mark.slow
_WINE = [pytest.param("wine", marks=pytest.mark.interop)] if sys.platform == "linux" else []


@pytest.fixture(scope="module", params=[pytest.param("here", marks=_HERE), *_WINE])
def python(request):
    """The command and environment of a Python, and whether it is one for Windows."""
    if request.param == "here":
        yield (sys.executable,), dict(os.environ), sys.platform == "win32"
    else:
        with wine.running() as env:
            yield wine.PYTHON, env, True


@pytest.fixture
def terminal(python, tmp_path):
    with Terminal(*python, tmp_path) as opened:
        yield opened
