"""Distributed locks through a dmutex agent.

    with dmutex.lock("nightly") as lease:
        work(lease.token)

The functions of this module use the agents that the DMUTEX_API* variables describe. Create a Client
to pass these settings in code. All times are in seconds.
"""

from ._client import Client, Holder
from ._errors import LockError, LockNotOwnedError, LockTimeoutError, UnavailableError
from ._lease import Lease
from ._lock import Lock

__all__ = [
    "Client", "Holder", "Lease", "Lock",
    "LockError", "LockNotOwnedError", "LockTimeoutError", "UnavailableError",
    "lock", "once", "peek", "watch",
]

_default = Client()
lock = _default.lock
once = _default.once
peek = _default.peek
watch = _default.watch
