"""Distributed locks through a dmutex agent.

    with dmutex.lock("nightly") as lease:
        work(lease.token)

The functions of this module use the agents that the DMUTEX_API* variables describe. Create a Client
to pass these settings in code. All times are in seconds.
"""

import typing

from ._client import Client, Holder
from ._errors import LockError, LockNotOwnedError, LockTimeoutError, UnavailableError
from ._lease import Lease
from ._lock import Lock

__all__ = [
    "Client", "Holder", "Lease", "Lock",
    "LockError", "LockNotOwnedError", "LockTimeoutError", "UnavailableError",
    "lead", "lock", "once", "peek", "watch",
]

_default = Client()
lead = _default.lead
lock = _default.lock
once = _default.once
peek = _default.peek
watch = _default.watch


def _find_version(name: str) -> str:
    """Provides __version__ on demand, because importing importlib.metadata is slow."""
    if name != "__version__":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from importlib import metadata

    try:
        return metadata.version(__name__)
    except metadata.PackageNotFoundError:  # The package was copied, and not installed.
        return "0+unknown"


if typing.TYPE_CHECKING:  # A type checker would accept every name of a module with __getattr__.
    __version__: str
else:
    __getattr__ = _find_version
