"""The public API of every release still exists."""

import json

from tests.project.public_api import MODULES, SNAPSHOT, public_api


def test_no_public_name_of_the_last_release_is_gone(tmp_path):
    released = json.loads(SNAPSHOT.read_text())
    now, broken = public_api(released, tmp_path), []
    assert [path for path in MODULES if not released[path]] == []
    for path, before in released.items():
        if path not in now:
            broken.append(f"{path} is gone")
            continue
        optional = [f"{each}!" for each in now[path]]  # what had to be given need not any more
        broken += [f"{path}: {each} is gone" for each in before if each not in now[path] + optional]
        broken += [
            f"{path}: {each} is new" for each in now[path] if "!" in each and each not in before
        ]
    assert not broken, "\n".join(broken)
