"""The folder with a file of client settings for each program. It holds the only copy of a password."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from barnabas import properties
from barnabas.host.files.private import write_private
from barnabas.operations.exits import Exit, Failure
from barnabas.operations.properties_file import parse_properties, read_text

FOLDER: Final = "barnabas-logins"
_IGNORED: Final = "*.properties*"


class LoginFiles:
    """The files of one application on one cluster. The methods raise `Failure`."""

    def __init__(self, folder: Path, application: str, cluster_id: str) -> None:
        self._folder = folder
        self._mark = (
            f" `barnabas apply` keeps this file, for {application} on cluster {cluster_id}."
        )

    def path(self, program: str) -> Path:
        """Where a program's file is, or would be."""
        return self._folder / f"{program}.properties"

    def read(self, program: str) -> dict[str, str]:
        """A program's settings, which are empty if it has no file."""
        with self._explained():
            if not (path := self.path(program)).exists():
                return {}
        if self._mark not in (text := read_text(str(path))):
            hint = (
                "Give each cluster a folder of its own with --logins. If this one has replaced that "
                f"cluster, as after a restore, make this the first line of each file:\n#{self._mark}"
            )
            raise Failure(f"{path} is for another cluster or application.", Exit.USAGE, hint)
        return parse_properties(str(path), text, Exit.USAGE)

    def write(self, program: str, settings: Mapping[str, str] | None) -> None:
        """Replace a program's file with one that only its owner can read. None deletes it."""
        with self._explained():
            if settings is None:
                self.path(program).unlink(missing_ok=True)
                return
            self._folder.mkdir(0o700, parents=True, exist_ok=True)
            ignored = self._folder / ".gitignore"
            lines = read_text(str(ignored)).splitlines() if ignored.exists() else [ignored.name]
            if _IGNORED not in lines:
                write_private(ignored, "\n".join([*lines, _IGNORED, ""]), 0o644)
            write_private(self.path(program), properties.dump(settings, [self._mark]))

    @contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            hint = "Choose another folder with --logins."
            raise Failure(f"Cannot use {self._folder}: {error.strerror}.", hint=hint) from None
