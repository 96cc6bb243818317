"""The exceptions of this package."""


class LockError(RuntimeError):
    """The base class of all errors of a lock.

    The attribute code is one of the codes in docs/reference/CODES.md, or empty.
    """

    _warning = ""  # What the agent has said about a job that it has skipped.
    _is_final = False  # The period of a job has ended, so its call must not be repeated.
    _is_silence = False  # An agent has not answered in time, but its connection has not failed.

    def __init__(self, message: str, code: str = "") -> None:
        super().__init__(message)
        self.code = code


class LockTimeoutError(LockError):
    """Another caller held the lock until the timeout had passed."""


class LockNotOwnedError(LockError):
    """The lease has ended, so another caller may hold the lock."""

    def __init__(self, message: str, code: str = "not_held", reason: str = "") -> None:
        super().__init__(message, code)
        self.reason = reason


class LoadBalancerError(LockError):
    """Several agents answer at one address, so the calls for a lease cannot reach its agent."""


class UnavailableError(LockError):
    """No agent responds, or the agents cannot serve the call now. A later call may succeed."""


def silence_error(message: str) -> UnavailableError:
    error = UnavailableError(message, "no_agent")
    error._is_silence = True
    return error


def is_broken_link(error: LockError) -> bool:
    return error.code == "no_agent" and not error._is_silence
