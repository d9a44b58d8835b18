"""Archives a killed node with a journal file above 128 MiB: larger_journal_data COMMIT

The node has acknowledged the `TEXTS` in each partition. `contents.json` has `synced`, as in
`journal_data.py`. A file grows that large only under a fast load on many partitions.
"""

import sys

from tests.stored.large_journal_data import write_journal

BLOBS = [("blobs", n) for n in range(1000)]
TEXTS = ["first", *(letter * 18_000 for letter in "abcd")]

if __name__ == "__main__":
    write_journal(f"larger-journal-{sys.argv[1]}", BLOBS, TEXTS, 130 << 20)
