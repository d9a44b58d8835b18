"""Errors of the console."""


class ConsoleError(Exception):
    """The console cannot start, or refuses a request. The message is for the user."""

    def __init__(self, message: str, status: int = 400) -> None:
        super().__init__(message)
        self.status = status
