"""The errors of an HTTP service's start and of its guard."""


class CannotStart(Exception):
    """A service can't start with the given settings."""


class AccessError(Exception):
    """A request is refused before it reaches its route. The service formats the response.

    `status` is 401, 403, or 503 if the same request may succeed later. A 401 has the `challenge`
    for its WWW-Authenticate header.
    """

    def __init__(self, status: int, message: str, challenge: str = "") -> None:
        super().__init__(message)
        self.status, self.challenge = status, challenge
