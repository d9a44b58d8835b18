"""The seed of all generated inputs. It never decides which tests run."""

import os

FIXED = 1
SEED = int(os.environ.get("BARNABAS_SEED") or FIXED)
