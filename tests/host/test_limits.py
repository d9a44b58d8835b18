"""The limits of the process, and how its descriptors are shared."""

from pathlib import Path

import pytest

from barnabas.host.system import limits


@pytest.mark.parametrize("soft", [64, 160, 1024, 20_000, 1 << 20])
def test_the_shares_of_descriptors_add_up(soft: int, monkeypatch: pytest.MonkeyPatch) -> None:
    spans: list[int] = []
    monkeypatch.setattr(limits, "raise_descriptor_limit", lambda: soft)
    monkeypatch.setattr(limits, "limit_spans", spans.append)
    files = limits.share_open_files()
    rest = min(limits.FILES_FOR_THE_REST, soft // 4)
    assert min(files.logs, files.connections, *spans) > 0
    assert files.logs + files.connections + sum(spans) + rest == soft


@pytest.mark.parametrize(
    ("own", "files"),
    [
        ("0::/", {"memory.max": "4096"}),
        ("0::/pod/node", {"pod/node/memory.max": "max", "pod/memory.max": "4096"}),
        ("4:memory:/docker/a1\n3:cpu:/", {"memory/memory.limit_in_bytes": "4096"}),
        (
            "4:memory:/a",
            {
                "memory/a/memory.limit_in_bytes": "4096",
                "memory/memory.limit_in_bytes": str(2**63 - 4096),
            },
        ),
    ],
)
def test_the_memory_limit_is_the_lowest_above_the_process(
    own: str, files: dict[str, str], tmp_path: Path
) -> None:
    for name, text in {
        "proc/self/cgroup": own,
        **{f"sys/fs/cgroup/{k}": v for k, v in files.items()},
    }.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text + "\n")
    assert limits.max_memory_bytes(tmp_path) == 4096
