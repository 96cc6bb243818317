"""The entry points of the package."""

from __future__ import annotations

import base64
import contextlib
import functools
import math
import numbers
import os
import secrets
import socket
import subprocess
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from ._agents import Agents, check_name, lock_path
from ._caller import program_name
from ._errors import LockError, LockNotOwnedError
from ._lead import campaign
from ._lease import Lease, check_work, run_work
from ._lock import Lock, is_interrupt, seconds, timeout_note
from ._loop import STEP, log
from ._session import CLEANUP_TIME, RESULT_PATIENCE
from ._waiting import now, sleep, wall_clock
from ._zone import scheduler_zones, with_zone

MAX_JOB_WAIT = 7 * 86400.0  # The record of a job may expire in a longer wait.
AGENT_WAIT = 300.0  # How long a job without a timeout waits for an agent, which may be booting.
MAX_RETRY_DELAY = 3600.0  # An agent delays no attempt for longer.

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

    api lists addresses, separated by commas: the path of a socket, host:port, or a URL such as
    https://host:port or https://gateway/path. The settings default to DMUTEX_API (or else the
    socket of this machine's agent), DMUTEX_API_TOKEN, DMUTEX_API_TOKEN_FILE and DMUTEX_API_CA_FILE.
    An invalid setting raises ValueError or OSError at the first use.
    """

    def __init__(
        self, api: str = "", *, token: str = "", token_file: str | os.PathLike[str] = "",
        ca_file: str | os.PathLike[str] = "",
    ) -> None:
        self._api = api
        self._token = (token, os.fspath(token_file))
        self._ca_file = os.fspath(ca_file)
        self._absolute: dict[str, str] = {}

    def _agents(self) -> Agents:
        def variable(suffix: str) -> str:
            return os.environ.get("DMUTEX_API" + suffix, "").strip()

        token, file = self._token if any(self._token) else (variable("_TOKEN"), variable("_TOKEN_FILE"))
        api = self._api or variable("")
        ca_file = self._ca_file or variable("_CA_FILE")
        return _agents_for(api, token, self._anchored(file), self._anchored(ca_file))

    def _anchored(self, path: str) -> str:
        """Return a path that names the same file after the program has changed its directory."""
        if path and not os.path.isabs(path) and path not in self._absolute:
            self._absolute[path] = os.path.join(os.getcwd(), path)
        return self._absolute.get(path, path)

    def lock(
        self, name: str, *, timeout: float | None = None, shared: bool = False,
        limit: int | None = None, label: str = "", ttl: float | None = None,
        max_hold: float | None = None,
    ) -> Lock:
        """Return the lock with this name, without acquiring it.

        timeout limits the wait for the lock, after which "with" raises LockTimeoutError. 0 does not
        wait. shared makes the caller a reader. limit makes the lock a semaphore with that many
        slots. label describes the holder to others. ttl is how many seconds others wait if this
        process dies. The default is the members' lease TTL. A shorter one also frees the lock
        sooner if the agent dies. The lease outlasts a pause of this process of almost ttl seconds.
        At round trips to the agent of about 0.8 seconds or more, a shorter pause can end it.

        The default label is the name of the program. After max_hold seconds, the lease ends with the
        reason "overdue". Others then wait for the release, or for ttl seconds.
        """
        if max_hold is not None and not (isinstance(max_hold, numbers.Real) and max_hold > 0):
            raise ValueError(f"max_hold is {max_hold!r}: use a positive number of seconds, or None")
        if ttl is not None and not 0.2 <= ttl <= 3600:
            raise ValueError(f"ttl is {ttl}: use 0.2 to 3600 seconds, or None")
        if limit is not None and (shared or not 1 <= limit <= 256):
            raise ValueError(f"limit is {limit}: use 1 to 256 slots, and not together with shared")
        options = {
            "shared": shared, "limit": limit or 0, "token": not shared, "label": label or program_name(),
            "host": socket.gethostname(),
        }
        if ttl is not None:
            options["ttl_ms"] = round(ttl * 1000)
        return Lock(self._agents(), name, options, timeout, max_hold or math.inf)

    def once(
        self, name: str, period: str, job: Callable[[Lease], object], *,
        attempts: int | None = None, retry_delay: float = 30.0, timeout: float | None = None,
        label: str = "", ttl: float | None = None, max_hold: float | None = None,
    ) -> bool:
        """Call job(lease) under the lock, unless the job has succeeded in this period on any host.

        Return whether the job was called. The period is as in "dmutex lock --once", such as "daily"
        or "0 3 * * 1-5". Any exception of the job is recorded as a failure, and propagates. When
        the attempts of a period (3 by default) are used up, the call raises LockError. Its code is
        "not_recorded" if the job has returned, but may run again because that was not recorded.

        A call starts the job at most once. If it loses the lock before that, it waits for the lock
        again. After another call's failure, it first waits for retry_delay seconds without the
        lock, and each further failure doubles that. 0 retries at once. timeout, label and ttl are
        as in lock(), and the timeout includes the delay. Without a timeout, the call waits for 5 minutes
        while no agent responds. Without a quorum, it raises UnavailableError when its period has
        ended, but not within its first 10 minutes. With a timeout of 0, it also returns False while
        another caller is running the job for this period, although that run may still fail. The
        period "ever" is an exception: the call raises LockTimeoutError.

        Python cannot interrupt the job. When it is asked to stop, and after max_hold seconds,
        lease.step_down is set and lease.check() raises. The run has then failed, even if the job
        returns, unless it has not noticed a request to stop. By default, a run that has exceeded
        max_hold is not retried in its period.
        """
        check_work(job)
        if attempts is not None and attempts < 1:
            raise ValueError(f"attempts is {attempts}: allow 1 or more")
        if not retry_delay >= 0:
            raise ValueError(f"retry_delay is {retry_delay}: use 0 or more seconds")
        request: dict[str, Any] = {
            "period": with_zone(period), "attempts": attempts or 0, "asked": wall_clock(),
            "retry_delay_ms": math.ceil(min(retry_delay, MAX_RETRY_DELAY) * 1000),
            "id": secrets.token_hex(16),
        }
        # Listing the added zone tells the agent that it is only assumed.
        added = request["period"].split()[len(period.split()):]
        if zones := scheduler_zones(request["period"]) or added:
            request.update(scheduler_zones=zones, zone_is_chosen=len(period.split()) not in (1, 5))
        give_up_at = now() + min(seconds(timeout), MAX_JOB_WAIT)
        while True:
            lock = self.lock(name, timeout=max(0, give_up_at - now()), label=label, ttl=ttl, max_hold=max_hold)
            lock._options["job"] = request
            lock._agent_wait = AGENT_WAIT if seconds(timeout) == math.inf else math.inf
            lock._timeout_note = timeout_note(seconds(timeout))
            if (ran := _attempt(lock, job, give_up_at)) is not None:
                return ran

    def lead(
        self, name: str, work: Callable[[Lease], object], *, label: str = "", ttl: float | None = None,
    ) -> None:
        """Take part in a leader election, and call work(lease) in each term as the leader.

        The term ends when lease.step_down is set, and lease.check() then raises. Python cannot
        interrupt work, so the call waits for it, discards its error, releases the lock, and campaigns
        again. It also keeps campaigning while no agent is available.

        The call returns, or raises the error of work, if work ends within its term. It also ends with
        KeyboardInterrupt, SystemExit and the exit of the interpreter. label and ttl are as in lock().
        """
        check_work(work)
        campaign(self.lock(name, label=label, ttl=ttl), work)

    def watch(self, name: str) -> Iterator[list[Holder]]:
        """Yield the holders of a lock now, and after each change. The list is empty if it is free.

        The result is a hint, and never a right to act. While the agent or its quorum is missing,
        the iterator blocks and retries, unless no agent has ever responded.
        """
        agents = self._agents()
        index = ""
        while True:
            response = agents.get(f"{lock_path(name)}/holders", index)
            check_name(name, response)
            index = response["index"]
            yield [Holder(h["host"], h.get("label", ""), "shared" in h, h.get("slot", 0))
                   for h in response["holders"]]

    def peek(self, name: str) -> bytes:
        """Return the value of a lock without acquiring it. It may show a write that later fails."""
        response = self._agents().get(lock_path(name) + "/value")
        check_name(name, response)
        return base64.b64decode(response.get("data") or "")


def _attempt(lock: Lock, job: Callable[[Lease], object], give_up_at: float) -> bool | None:
    """Return whether the job has run, or None if a pause has cost its lease before the start."""
    started = returned = recorded = False
    try:
        with lock as lease:
            if warning := lease._session.grant.get("warning"):
                log.warning("%s", warning)
            lease._session.is_unstarted = False  # A release before this line fails the check.
            try:
                lease.check()
            except LockError:
                lease._session.is_unstarted = True
                raise
            started = True
            _run_job(lease, job)
            returned = True
            _record_success(lease)
            recorded = True
    except LockError as error:
        if returned and not recorded:
            error.code = "not_recorded"
            error.args = (f"the job {lock.name!r} has succeeded, but may run again, because its "
                          f"success may not have been recorded: {error}",)
        if not started and error.code == "skipped":
            if error._warning:
                log.warning("%s", error._warning)
            return False
        was_paused = isinstance(error, LockNotOwnedError) and error.reason not in ("forced", "overdue")
        if started or not was_paused or now() >= give_up_at:
            raise
        return None
    return True


def _run_job(lease: Lease, job: Callable[[Lease], object]) -> None:
    """Call the job. Unless it succeeds, record its failure and raise that."""
    try:
        try:
            run_work(job, lease)
        finally:
            loss = lease._session.confirm()
            lease._session.overdue_at = math.inf  # The limit does not apply to the recording.
        if loss and loss.reason == "overdue":
            raise loss
        if not loss and lease._session.step_down.was_seen:
            raise LockError(f"the job {lease.name!r} was asked to stop, and may have returned early, "
                            "so its run counts as failed", "not_recorded")
    except BaseException as error:
        failure = {"state": "failed", "detail": _describe(error), "now": wall_clock()}
        with contextlib.suppress(LockError):  # The attempt counts as failed in any case.
            _record_result(lease, failure, CLEANUP_TIME if is_interrupt(error) else RESULT_PATIENCE)
        raise


def _record_success(lease: Lease) -> None:
    success = {"state": "succeeded", "now": wall_clock()}
    try:
        _record_result(lease, success, RESULT_PATIENCE)
    except BaseException as error:
        if is_interrupt(error):  # Without its result, the finished job would run again.
            with contextlib.suppress(LockError):
                _record_result(lease, success, CLEANUP_TIME)
        raise


def _describe(error: BaseException) -> str:
    """Describe a failure to all members, without the arguments of a command."""
    if isinstance(error, LockError) and error.code in ("canceled", "not_recorded"):
        return "asked to stop"
    if isinstance(error, subprocess.CalledProcessError):
        return f"CalledProcessError({error.returncode})"
    return "TimeoutExpired" if isinstance(error, subprocess.TimeoutExpired) else repr(error)[:80]


def _record_result(lease: Lease, result: dict[str, str], patience: float) -> None:
    """Retry after every error, unless the lease has ended or the call is invalid.

    A request to step down ends the retries one lease TTL later.
    """
    session = lease._session
    began = now()

    def time_left() -> float:
        return min(began + patience, max(began, session.step_down_at) + session.ttl) - now()

    pause = STEP
    while True:
        try:
            lease._store("POST", "finish", result, patience, lambda: time_left() <= 0)
            return
        except LockError as error:
            if isinstance(error, LockNotOwnedError) or error.code == "bad_request":
                raise
            sleep(max(0, min(pause, time_left())))
            if time_left() <= 0:
                raise
        pause = min(2 * pause, 1.0)
