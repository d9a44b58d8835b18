"""Runs a function in a second process, in which the data path and the kernels are plain Python."""

import logging
import os
import threading
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context, parent_process
from unittest import mock

from barnabas.server.datapath import COMPILED


def _end_with_parent():
    parent_process().join()
    os._exit(0)


def _is_plain():
    logging.disable()
    # libFuzzer ends its process without Python's clean-up.
    threading.Thread(target=_end_with_parent, daemon=True).start()
    return not COMPILED


def plain_process():
    """An executor with one process, which has started. Its functions must be importable."""
    pool = ProcessPoolExecutor(1, mp_context=get_context("spawn"))
    with mock.patch.dict(os.environ, BARNABAS_KERNELS="plain"):
        assert pool.submit(_is_plain).result()
    return pool
