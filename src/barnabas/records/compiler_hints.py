"""mypyc's class decorator, without a dependency on `mypy_extensions` at run time."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from mypy_extensions import mypyc_attr
else:

    def mypyc_attr(**_: object) -> object:
        """Return a decorator that changes nothing, since only the compiler reads the hints."""
        return lambda decorated: decorated


__all__ = ["mypyc_attr"]
