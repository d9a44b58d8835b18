"""Limits which files and commands connectors may use.

The limits come only from the worker's config, so a connector's config can't widen them.
"""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from barnabas.connect.config import suggestion
from barnabas.connect.errors import ConfigError, ConnectError
from barnabas.security.named_files import named_files


class AccessDenied(ConnectError):
    """A connector's config asks for a file or command that the worker does not allow."""


def real_path(path: str | os.PathLike[str]) -> Path:
    """Return `path` as an absolute path without links or `..`. The file need not exist."""
    return Path(os.path.realpath(os.path.expanduser(path)))


@dataclass(frozen=True, slots=True)
class FileAccess:
    """The files and commands that a worker allows its connectors to use.

    A path must be inside one of `folders`, unless `folders` is None. A path inside `protected` is
    refused in either case. `commands` maps the name of each allowed command to its arguments.
    """

    folders: Sequence[Path] | None = None
    protected: Sequence[Path] = ()
    commands: Mapping[str, Sequence[str]] = field(default_factory=dict)

    def path(self, path: str | os.PathLike[str]) -> Path:
        """Return `path` with its links resolved. Raises `AccessDenied` if it is not allowed."""
        if "\0" in os.fspath(path):
            raise AccessDenied("a path can't contain a NUL character")
        real = real_path(path)
        if any(real.is_relative_to(each) for each in self.protected):
            raise AccessDenied(f"{path} is part of the worker's own code, configuration or secrets")
        if self.folders is not None and not any(map(real.is_relative_to, self.folders)):
            raise AccessDenied(
                f"{path} is outside the allowed folders; "
                "add its folder to connector.allowed.paths in the worker's config"
            )
        return real

    def check_client(self, settings: Mapping[str, str]) -> None:
        """Raises `ConfigError` if client settings name a file that is not allowed."""
        for file in named_files(settings):
            try:
                self.path(file.path)
            except AccessDenied as error:
                raise ConfigError(file.setting, str(error)) from None

    def command(self, name: str) -> list[str]:
        """Return the program and arguments of the worker's setting `commands.NAME`.

        Raises `AccessDenied` if the worker has no such setting.
        """
        if name not in self.commands:
            raise AccessDenied(
                f"the worker has no command {name!r}; define commands.NAME=PROGRAM ARGUMENTS in "
                f"the worker's config and give NAME here.{suggestion(name, self.commands)}"
            )
        return list(self.commands[name])
