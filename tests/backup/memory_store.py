"""An object store in memory, with hooks for faults."""

import errno
from collections.abc import Callable, Iterable, Iterator

from barnabas.ports import Buffer, ObjectInfo


class MemoryObjectStore:
    """`ports.ObjectStore` in a dict. Tests damage `objects` directly.

    `before` and `after` are called with the method's name and the key, around each call's effect.
    One that raises `OSError` makes the call fail, without or with that effect.
    """

    def __init__(self, wall_ms: Callable[[], int] = lambda: 0, url: str = "memory://") -> None:
        self.url = url
        self.objects: dict[str, bytes] = {}
        self.before: Callable[[str, str], None] = lambda _method, _key: None
        self.after: Callable[[str, str], None] = lambda _method, _key: None
        self._modified_ms: dict[str, int] = {}
        self._wall_ms = wall_ms

    def put(self, key: str, chunks: Iterable[Buffer]) -> None:
        self.before("put", key)
        self.objects[key] = b"".join(bytes(chunk) for chunk in chunks)
        self._modified_ms[key] = self._wall_ms()
        self.after("put", key)

    def create(self, key: str, data: Buffer) -> None:
        self.before("create", key)
        if key in self.objects:
            raise FileExistsError(errno.EEXIST, "The object exists", key)
        self.objects[key] = bytes(data)
        self._modified_ms[key] = self._wall_ms()
        self.after("create", key)

    def get(self, key: str, start: int = 0, length: int | None = None) -> bytes:
        self.before("get", key)
        data = self._object(key)[start : None if length is None else start + length]
        self.after("get", key)
        return data

    def head(self, key: str) -> ObjectInfo:
        self.before("head", key)
        info = self._info(key)
        self.after("head", key)
        return info

    def list(self, folder: str = "") -> Iterator[ObjectInfo]:
        self.before("list", folder)
        prefix = f"{folder}/" if folder else ""
        found = [self._info(key) for key in sorted(self.objects) if key.startswith(prefix)]
        self.after("list", folder)
        return iter(found)

    def delete(self, key: str) -> None:
        self.before("delete", key)
        self.objects.pop(key, None)
        self._modified_ms.pop(key, None)
        self.after("delete", key)

    def _object(self, key: str) -> bytes:
        if key not in self.objects:
            raise FileNotFoundError(errno.ENOENT, "No such object", key)
        return self.objects[key]

    def _info(self, key: str) -> ObjectInfo:
        return ObjectInfo(key, len(self._object(key)), self._modified_ms.get(key, 0))
