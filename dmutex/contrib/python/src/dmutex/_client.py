"""The entry points of the package."""

from __future__ import annotations

import base64
import contextlib
import functools
import inspect
import os
import socket
import time
import zoneinfo
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import NamedTuple

from ._agents import POLL_MS, Agents, lock_path, log
from ._clock import STEP, now
from ._errors import LockError
from ._lease import Lease
from ._lock import Lock, is_interrupt
from ._session import CLEANUP_TIME

MAX_JOB_WAIT = 7 * 86400.0  # The record of a job may expire in a longer wait.
FINISH_PATIENCE = 600.0  # Longer than the longest startup wait of a member.

# Clients with the same settings share what they have learned about their agents.
_agents_for = functools.lru_cache(maxsize=64)(Agents)


class Holder(NamedTuple):
    """A caller that holds a lock. The slot is 0 unless the lock is a semaphore."""

    host: str
    label: str
    shared: bool
    slot: int


class Client:
    """The agents of one cluster. It is safe for threads and across a fork, and needs no closing.

    api lists addresses as host:port or https://host:port, separated by commas. The settings default
    to DMUTEX_API (or else 127.0.0.1:7980), DMUTEX_API_TOKEN, DMUTEX_API_TOKEN_FILE and
    DMUTEX_API_CA_FILE. An invalid setting raises ValueError or OSError at the first use.
    """

    def __init__(
        self, api: str = "", *, token: str = "", token_file: str | os.PathLike[str] = "",
        ca_file: str | os.PathLike[str] = "",
    ) -> None:
        self._api = api
        self._token = (token, os.fspath(token_file))
        self._ca_file = os.fspath(ca_file)

    def _agents(self) -> Agents:
        def variable(suffix: str) -> str:
            return os.environ.get("DMUTEX_API" + suffix, "").strip()

        token = self._token if any(self._token) else (variable("_TOKEN"), variable("_TOKEN_FILE"))
        api = self._api or variable("") or "127.0.0.1:7980"
        return _agents_for(api, *token, self._ca_file or variable("_CA_FILE"))

    def lock(
        self, name: str, *, timeout: float | None = None, shared: bool = False,
        limit: int | None = None, label: str = "", ttl: float | None = None,
    ) -> Lock:
        """Return the lock with this name, without acquiring it.

        timeout limits the wait for the lock, after which "with" raises LockTimeoutError. 0 does not
        wait. shared makes the caller a reader. limit makes the lock a semaphore with that many
        slots. label describes the holder to others. ttl is how many seconds the lease outlasts a
        pause of this process, and how long others wait if the process dies. The default is the
        members' lease TTL. A shorter one also frees the lock sooner if the agent dies.
        """
        if ttl is not None and not 0.2 <= ttl <= 3600:
            raise ValueError(f"ttl is {ttl}: use 0.2 to 3600 seconds, or None")
        if limit is not None and (shared or not 1 <= limit <= 256):
            raise ValueError(f"limit is {limit}: use 1 to 256 slots, and not together with shared")
        options = {
            "shared": shared, "limit": limit or 0, "token": not shared, "label": label,
            "host": socket.gethostname(),
        }
        if ttl is not None:
            options["ttl_ms"] = round(ttl * 1000)
        return Lock(self._agents(), name, options, timeout)

    def once(
        self, name: str, period: str, job: Callable[[Lease], object], *,
        attempts: int | None = None, timeout: float | None = None, ttl: float | None = None,
    ) -> bool:
        """Call job(lease) under the lock, unless the job has succeeded in this period on any host.

        Return whether the job was called. The period is as in "dmutex lock --once", such as "daily"
        or "15m". Any exception of the job is recorded as a failure, and propagates. When the
        attempts of a period (3 by default) are used up, the call raises LockError. If it raises
        after the job has returned, the success may not be recorded, so the job may run again.
        timeout and ttl are as in lock().
        """
        if inspect.iscoroutinefunction(job) or not callable(job):
            raise TypeError("the job must be a plain function that takes the lease")
        if attempts is not None and attempts < 1:
            raise ValueError(f"attempts is {attempts}: allow 1 or more")
        request = {"period": _with_zone(period), "attempts": attempts or 0, "asked": _wall_clock()}
        wait = MAX_JOB_WAIT if timeout is None or timeout == -1 else min(timeout, MAX_JOB_WAIT)
        with self.lock(name, timeout=wait, ttl=ttl) as lease:
            decision = lease._store("POST", "begin", dict(request, now=_wall_clock()))
            if "warning" in decision:
                log.warning("%s", decision["warning"])
            if decision["run"]:
                _run_job(lease, job)
            return bool(decision["run"])

    def watch(self, name: str) -> Iterator[list[Holder]]:
        """Yield the holders of a lock now, and after each change. The list is empty if it is free.

        The result is a hint, and never a right to act. While no agent is available, the iterator
        blocks and retries.
        """
        agents = self._agents()
        index = ""
        while True:
            target = f"{lock_path(name)}/holders?index={index}&wait_ms={POLL_MS}"
            response = agents.get(target, patience=None)
            if response["index"] != index:
                index = response["index"]
                yield [Holder(h["host"], h.get("label", ""), "shared" in h, h.get("slot", 0))
                       for h in response["holders"]]

    def peek(self, name: str) -> bytes:
        """Return the value of a lock without acquiring it. It may show a write that later fails."""
        response = self._agents().get(lock_path(name) + "/value")
        return base64.b64decode(response.get("data") or "")


def _run_job(lease: Lease, job: Callable[[Lease], object]) -> None:
    lease.check()  # After a pause, another run may have succeeded.
    try:
        result = job(lease)
        if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
            raise TypeError("the job has returned an awaitable or a generator, so its work has not "
                            "run: pass a plain function")
    except BaseException as error:
        failure = {"state": "failed", "detail": repr(error)[:80], "now": _wall_clock()}
        with contextlib.suppress(LockError):  # The attempt counts as failed in any case.
            if is_interrupt(error):
                lease._store("POST", "finish", failure, CLEANUP_TIME)
            else:
                _finish_job(lease, failure)
        raise
    _finish_job(lease, {"state": "succeeded", "now": _wall_clock()})


def _finish_job(lease: Lease, result: dict[str, str]) -> None:
    """Retry while the lease lasts. Members in their startup wait renew it, but store nothing."""
    give_up_at = now() + FINISH_PATIENCE
    while True:
        try:
            lease._store("POST", "finish", result)
            return
        except LockError as error:
            if error.code != "no_quorum" or now() >= give_up_at:
                raise
        time.sleep(STEP)


def _wall_clock() -> str:
    return datetime.now().astimezone().isoformat()


def _with_zone(period: str) -> str:
    """Append the machine's time zone, so that a day with a change of the clock is one period."""
    if " " in period or period == "ever":
        return period
    with contextlib.suppress(OSError, ValueError, LookupError):
        path = os.environ.get("TZ", "").lstrip(":") or os.readlink("/etc/localtime")
        zone = path.rpartition("zoneinfo/")[2]
        local = datetime.now().astimezone()
        if local.astimezone(zoneinfo.ZoneInfo(zone)).utcoffset() == local.utcoffset():
            return f"{period} {zone}"
    return period
