"""The Unix socket of the agent on this machine. Its path identifies the agent."""

from __future__ import annotations

import errno
import os
import stat
import sys

from ._errors import LockError, UnavailableError

HAS_SOCKETS = sys.platform in ("linux", "darwin")
SYSTEM_DIR = "/var/run/dmutex" if sys.platform == "darwin" else "/run/dmutex"
MAX_SOCKET_BYTES = 100
MAX_LINKS = 32
UNMAPPED_ID = 65534  # What a user namespace shows for a group that it does not know.


def parse_socket(text: str) -> str:
    if not HAS_SOCKETS:
        raise ValueError(f"cannot use the socket {text} on this operating system: "
                         "use a port, like 127.0.0.1:7980")
    path = os.path.normpath("/" + text.lstrip("/"))
    if len(os.fsencode(path)) > MAX_SOCKET_BYTES:
        raise ValueError(f"the path {text} is too long for a socket: "
                         f"choose one of at most {MAX_SOCKET_BYTES} bytes")
    return path


def default_socket() -> str:
    """Return the socket of the machine's agent if its directory exists, or else this user's."""
    try:
        os.lstat(SYSTEM_DIR)
    except FileNotFoundError:
        return _user_socket()
    except OSError:
        pass
    return SYSTEM_DIR + "/api.sock"


def _user_socket() -> str:
    return f"/tmp/dmutex-{os.geteuid()}/api.sock"


def check_path(path: str, links: int = 0) -> str:
    """Return the path without symbolic links, unless another user could have put a file there."""
    parent, name = os.path.split(path)
    if parent == path or SYSTEM_DIR in (path, parent):
        return path
    parent = check_path(parent, links)
    path = os.path.normpath(os.path.join(parent, name))
    mode = os.stat(os.path.dirname(path)).st_mode
    file = os.lstat(path)
    if mode & stat.S_IWOTH and not mode & stat.S_ISVTX:
        raise _unsafe(f"all users can write to {parent}", "change its mode")
    if mode & stat.S_IWOTH and file.st_uid not in (0, os.geteuid()):
        raise _unsafe(f"the user {file.st_uid} has created {path}", "remove it")
    if not stat.S_ISLNK(file.st_mode):
        return path
    if links == MAX_LINKS:
        raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path)
    return check_path(os.path.join(parent, os.readlink(path)), links + 1)


def _unsafe(cause: str, remedy: str) -> UnavailableError:
    return UnavailableError(f"another user could pose as the agent, because {cause}: "
                            f"{remedy}, or choose another path", "no_agent")


def explain(path: str, error: OSError) -> LockError | None:
    """Return the error for a failed connection to a socket, or None if it needs no advice."""
    if error.errno == errno.EAFNOSUPPORT:
        return LockError(f"the sandbox of this process forbids the agent's socket {path}: allow "
                         "the address family AF_UNIX (RestrictAddressFamilies for systemd)",
                         "permission_denied")
    if isinstance(error, PermissionError):
        return LockError(f"this user may not open the agent's socket {path}: "
                         + _how_to_get_access(path), "permission_denied")
    if error.errno not in (errno.ENOENT, errno.ECONNREFUSED):
        return None
    advice = 'if it is running, add this socket to its setting "api"'
    if path == _user_socket():
        advice = f"if it runs outside this container or sandbox, mount {SYSTEM_DIR}"
    return UnavailableError(f"no agent answers at {path} ({error.strerror}): start one, or correct "
                            f"DMUTEX_API; {advice}", "no_agent")


def _how_to_get_access(path: str) -> str:
    import grp  # Windows lacks this module.

    try:
        gid = os.stat(path).st_gid
    except OSError:
        return "give this user access to the directories above it"
    try:
        group = "of that file" if gid == UNMAPPED_ID else grp.getgrgid(gid).gr_name
    except KeyError:
        group = str(gid)
    if gid == 0 or group == "dmutex":  # These groups give access to the cluster's secret.
        return ("use sudo, or run the agent with the group dmutex-users "
                "and add the user to that group")
    return (f"add the user to the group {group} "
            "(SupplementaryGroups for systemd, --group-add for Docker)")
