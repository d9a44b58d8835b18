"""Lists the log tailer's files: those that the globs match, and their rotated versions.

A "log" is a path that the globs match. A rotated file is assigned to a log by its name, such as
`app.log.1`, `app.log-20250131.gz` or `app.1.log`. It must be in the log's folder, in the folder of
the log's target if the log is a link, or in one of `rotated.folders`.
"""

import glob
import os
import re
import stat
from collections.abc import Iterable, Iterator, Sequence
from fnmatch import fnmatch
from functools import lru_cache
from typing import Final, NamedTuple, TypeAlias

COMPRESSED: Final = (".gz", ".bz2", ".xz", ".zst", ".zip", ".lz4")
_DATE: Final = r"[-_.](?:(?:19|20)\d\d[-_.]?\d\d|\d{10})[\d._T:-]*"
_AFTER_NAME: Final = re.compile(rf"\.\d+|{_DATE}|\.old|\.bak|\.tmp", re.ASCII)
_BEFORE_SUFFIX: Final = re.compile(rf"(?:\.\d{{1,3}}|{_DATE})(\.(?!tmp$)[A-Za-z]+)", re.ASCII)
_NUMBER: Final = re.compile(r"\.(\d{1,4})(?:\.[A-Za-z]\w*)*$", re.ASCII)
FileId: TypeAlias = tuple[int, int]
"""A file's device and inode numbers."""


class Found(NamedTuple):
    """A file as one scan saw it. `matched` says whether the globs match the file's own path."""

    path: str
    id: FileId
    size: int
    modified: int
    log: str
    """The log that the file belongs to. This path is also the key of the file's records."""
    live: bool = False
    """Whether this is the file that currently has the log's name, rather than a rotated one."""
    matched: bool = False

    @property
    def compressed(self) -> bool:
        """Whether the file's suffix marks it as compressed."""
        return self.path.endswith(COMPRESSED)

    @property
    def stamp(self) -> tuple[int, int]:
        """The size and modification time, which change when the file is written."""
        return self.size, self.modified

    @property
    def order(self) -> tuple[bool, int, int, str]:
        """A key that sorts a log's files from the oldest to the live one."""
        number = _NUMBER.search(self.path)
        return self.live, self.modified, -int(number[1]) if number else 0, self.path


def path_text(path: str) -> str:
    """A path as valid text: a byte that is not UTF-8 is written as `\\xe9`."""
    return os.fsencode(path).decode(errors="backslashreplace")


def stat_file(path: str, log: str, *, live: bool = False, matched: bool = False) -> Found | None:
    """Describe the file at `path`, or return None if there is no regular file."""
    try:
        status = os.stat(path)
    except OSError:
        return None
    if not stat.S_ISREG(status.st_mode):
        return None
    identity = status.st_dev, status.st_ino
    return Found(path, identity, status.st_size, status.st_mtime_ns, log, live, matched)


@lru_cache(1 << 16)
def names_before_rotation(name: str) -> tuple[str, ...]:
    """Return the names that a file called `name` may have had before it was rotated."""
    plain = name.rpartition(".")[0] if name.endswith(COMPRESSED) else name
    names = []
    for at in (at for at in range(1, len(plain)) if plain[at] in "._-"):
        if _AFTER_NAME.fullmatch(plain, at):
            names.append(plain[:at])
        elif tagged := _BEFORE_SUFFIX.fullmatch(plain, at):
            names += [plain[:at] + tagged[1], plain[:at]]
    return (*names, plain) if plain != name else tuple(names)


def _absolute(pattern: str) -> str:
    """Make a glob absolute. Glob characters in the working folder's name are escaped."""
    here = glob.escape(os.getcwd())
    return os.path.normpath(os.path.join(here, os.path.expanduser(pattern)))


def _fits(parts: Sequence[str], pattern: Sequence[str]) -> bool:
    if not pattern:
        return not parts
    if pattern[0] == "**":
        return any(_fits(parts[at:], pattern[1:]) for at in range(len(parts) + 1))
    return bool(parts) and fnmatch(parts[0], pattern[0]) and _fits(parts[1:], pattern[1:])


def _inodes(folder: str) -> dict[str, int]:
    try:
        with os.scandir(folder) as entries:
            return {each.name: each.inode() for each in entries}
    except OSError:
        return {}


class Finder:
    """Lists the files that a config selects."""

    def __init__(
        self, files: Sequence[str], excluded: Sequence[str], rotated_folders: Sequence[str]
    ) -> None:
        self.patterns = [_absolute(each) for each in files]
        self._excluded = [*excluded, *map(_absolute, excluded)]
        self._rotated_folders = rotated_folders
        self._listings: dict[str, dict[str, int]] = {}

    def is_excluded(self, path: str) -> bool:
        """Return whether `files.exclude` matches a file's name, path, folders or link target."""
        if not self._excluded:
            return False
        paths = {path, os.path.realpath(path)}
        forms = (*paths, *map(os.path.basename, paths))
        return any(
            fnmatch(form, each)
            or fnmatch(form, each + "/*")
            or _fits(form.split(os.sep), each.split(os.sep))
            for form in forms
            for each in self._excluded
        )

    def selects(self, path: str) -> bool:
        """Return whether a file at this path would be followed."""
        fits = any(_fits(path.split(os.sep), each.split(os.sep)) for each in self.patterns)
        return fits and not self.is_excluded(path)

    def find(self, known: Iterable[tuple[str, str]]) -> dict[FileId, Found]:
        """Return the files of all logs, by device and inode.

        `known` lists the logs that are already followed, as pairs of a log's path and its link's
        target. Their rotated files are found even if the live file is gone.

        A rotation during the search can hide a file. The search is therefore repeated, up to five
        times in all, until the folders stay unchanged during it.
        """
        known = list(known)
        for _ in range(5):
            self._listings = {}
            found = self._find(known)
            if all(_inodes(folder) == listing for folder, listing in self._listings.items()):
                break
        return found

    def renamed(self, file: Found) -> Found | None:
        """Find a file by its inode in the folder where it was last seen, whatever its new name is."""
        folder = os.path.dirname(file.path)
        for name, inode in self._listing(folder).items():
            if inode == file.id[1]:
                return stat_file(os.path.join(folder, name), file.log)
        return None

    def _listing(self, folder: str) -> dict[str, int]:
        if folder not in self._listings:
            self._listings[folder] = _inodes(folder)
        return self._listings[folder]

    def _find(self, known: list[tuple[str, str]]) -> dict[FileId, Found]:
        # List these folders first, so that `find` notices any change to them during the search.
        for log, _ in known:
            self._listing(os.path.dirname(log))
        matched = {
            path: os.path.realpath(path) if os.path.islink(path) else path
            for pattern in self.patterns
            for path in sorted(glob.iglob(pattern, recursive=True))
            if not path.endswith(COMPRESSED) and not self.is_excluded(path)
        }
        rotated = dict(self._rotated([*known, *matched.items()]))
        files = [
            stat_file(target, path, live=True, matched=True)
            for path, target in matched.items()
            if path not in rotated
        ]
        files += [stat_file(path, log, matched=path in matched) for path, log in rotated.items()]
        found: dict[FileId, Found] = {}
        for file in filter(None, files):
            found.setdefault(file.id, file)
        return found

    def _rotated(self, logs: list[tuple[str, str]]) -> Iterator[tuple[str, str]]:
        """Yield the path of each rotated file, together with the log that it belongs to."""
        by_folder: dict[str, dict[str, str]] = {}
        for log, target in logs:
            for folder, name in map(os.path.split, {log, target}):
                by_folder.setdefault(folder, {}).setdefault(name, log)
        for folder, names in list(by_folder.items()):
            for other in self._rotated_folders:
                path = os.path.normpath(os.path.join(folder, other))
                by_folder[path] = names | by_folder.get(path, {})
        for folder, names in by_folder.items():
            listing = self._listing(folder)
            for name in listing:
                owner = next(filter(None, map(names.get, names_before_rotation(name))), None)
                being_compressed = name.endswith(COMPRESSED) and name.rpartition(".")[0] in listing
                if owner and not being_compressed:
                    yield os.path.join(folder, name), owner
