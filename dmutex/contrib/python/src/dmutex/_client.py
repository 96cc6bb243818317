"""The entry points of the package."""

from __future__ import annotations

import base64
import contextlib
import functools
import inspect
import math
import os
import socket
import subprocess
import zoneinfo
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import Any, NamedTuple
from urllib.parse import quote

from ._agents import Agents, check_name, lock_path
from ._errors import LockError, LockNotOwnedError, LockTimeoutError
from ._lease import Lease
from ._lock import Lock, is_interrupt, seconds, timeout_note
from ._loop import STEP, log
from ._session import CLEANUP_TIME, RESULT_PATIENCE
from ._waiting import now, sleep

MAX_JOB_WAIT = 7 * 86400.0  # The record of a job may expire in a longer wait.
AGENT_WAIT = 300.0  # How long a job without a timeout waits for an agent, which may be booting.
MAX_RETRY_DELAY = 3600.0  # An agent delays no attempt for longer.
BEGIN_AGAIN_PAUSE = 0.5
MAX_BEGIN_AGAIN_PAUSE = 4.0
BEGIN_TIME = 3.0  # How long the holder of a job's lock may need to record its run, or to skip it.
BEGIN_POLL = 0.1  # The pause of a call with a timeout of 0 that waits for that record.
MAX_UNUSED = 8  # The limit of the field "unused" of a begin call.
RECORD_POLL = 5.0  # The time between two reads of a job's record during a delay.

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

    def _agents(self) -> Agents:
        def variable(suffix: str) -> str:
            return os.environ.get("DMUTEX_API" + suffix, "").strip()

        token = self._token if any(self._token) else (variable("_TOKEN"), variable("_TOKEN_FILE"))
        api = self._api or variable("")
        return _agents_for(api, *token, self._ca_file or variable("_CA_FILE"))

    def lock(
        self, name: str, *, timeout: float | None = None, shared: bool = False,
        limit: int | None = None, label: str = "", ttl: float | None = None,
    ) -> Lock:
        """Return the lock with this name, without acquiring it.

        timeout limits the wait for the lock, after which "with" raises LockTimeoutError. 0 does not
        wait. shared makes the caller a reader. limit makes the lock a semaphore with that many
        slots. label describes the holder to others. ttl is how many seconds others wait if this
        process dies. The default is the members' lease TTL. A shorter one also frees the lock
        sooner if the agent dies. The lease outlasts a pause of this process of almost ttl seconds.
        At round trips to the agent of about 0.8 seconds or more, a shorter pause can end it.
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
        attempts: int | None = None, retry_delay: float = 30.0, timeout: float | None = None,
        ttl: float | None = None,
    ) -> bool:
        """Call job(lease) under the lock, unless the job has succeeded in this period on any host.

        Return whether the job was called. The period is as in "dmutex lock --once", such as "daily"
        or "0 3 * * 1-5". Any exception of the job is recorded as a failure, and propagates. When
        the attempts of a period (3 by default) are used up, the call raises LockError. If it raises
        after the job has returned, the success may not be recorded, so the job may run again.

        A call starts the job at most once. If it loses the lock before that, it waits for the lock
        again. After another call's failure, it first waits for retry_delay seconds without the
        lock, and each further failure doubles that. 0 retries at once. timeout and ttl are as in
        lock(), and the timeout includes the delay. Without a timeout, the call waits for 5 minutes
        while no agent responds. With a timeout of 0, it also returns False while another caller is
        running the job for this period, although that run may still fail. The period "ever" is an
        exception: the call raises LockTimeoutError.
        """
        if inspect.iscoroutinefunction(job) or not callable(job):
            raise TypeError("the job must be a plain function that takes the lease")
        if attempts is not None and attempts < 1:
            raise ValueError(f"attempts is {attempts}: allow 1 or more")
        if not retry_delay >= 0:
            raise ValueError(f"retry_delay is {retry_delay}: use 0 or more seconds")
        request: dict[str, Any] = {
            "period": _with_zone(period), "attempts": attempts or 0, "asked": _wall_clock(),
            "retry_delay_ms": math.ceil(min(retry_delay, MAX_RETRY_DELAY) * 1000),
        }
        if zones := _scheduler_zones(request["period"]):
            request.update(scheduler_zones=zones, zone_is_chosen=len(period.split()) not in (1, 5))
        wait = min(seconds(timeout), MAX_JOB_WAIT)
        give_up_at = now() + wait
        note = timeout_note(seconds(timeout))
        pause = BEGIN_AGAIN_PAUSE  # It doubles, so that waiting callers do not prolong an overload.
        while True:
            lock = self.lock(name, timeout=wait, ttl=ttl)
            lock._agent_wait = AGENT_WAIT if seconds(timeout) == math.inf else math.inf
            lock._timeout_note = note
            is_last_try = now() >= give_up_at + BEGIN_TIME  # It matters only with a timeout of 0.
            outcome = _attempt(lock, request, job, give_up_at)
            if isinstance(outcome, LockTimeoutError):
                if timeout != 0:
                    raise outcome
                if self._skips_busy_job(name, request, outcome, is_last_try):
                    return False
                continue
            if outcome is None:
                sleep(max(BEGIN_AGAIN_PAUSE, min(pause, (give_up_at - now()) / 2)))
                pause = min(2 * pause, MAX_BEGIN_AGAIN_PAUSE)
                wait = max(0, give_up_at - now())
                continue
            if isinstance(outcome, bool):
                return outcome
            request["deferral"] = outcome.ticket
            superseded = self._await_retry(name, outcome.failed_run, min(outcome.ends, give_up_at))
            if outcome.delay and outcome.ends > give_up_at and not superseded:
                left = math.ceil(outcome.ends - give_up_at)
                raise LockTimeoutError(
                    f"the job {name!r} has failed, and its next attempt is due in {left} s: "
                    f"call again then, or wait longer{note}", "busy")
            wait = max(0, give_up_at - now())

    def _job(self, name: str) -> dict[str, Any]:
        """Return the record of a job, which is empty if there is none."""
        jobs = self._agents().get("/v1/jobs?name=" + quote(name, safe=""))["jobs"]
        return dict(jobs[0]) if jobs else {}

    def _skips_busy_job(
        self, name: str, request: dict[str, Any], busy: LockTimeoutError, is_last_try: bool,
    ) -> bool:
        """Return True if this period's run holds the lock, or False to try again, or raise busy.

        is_last_try is true if the refused request began at least BEGIN_TIME after the first one.
        By then, a holder that preceded this call has had time to record its run.
        """
        state = self._state_in_period(name, request)
        is_new = busy._held_for < BEGIN_TIME  # The holder may not have recorded its run yet.
        if state == "running":
            return True
        if (is_new or state == "succeeded") and not is_last_try:
            sleep(BEGIN_POLL)
            return False
        if is_new and state == "succeeded":  # One caller after another skips the job.
            return True
        raise busy

    def _state_in_period(self, name: str, request: dict[str, Any]) -> str:
        """Return the state of the job's latest run, or "" if it belongs to another period."""
        with contextlib.suppress(LockError):
            job = self._job(name)
            if job.get("runs") and job.get("period") == request["period"]:
                state = str(job["runs"][0]["state"]).replace("unconfirmed", "running")
                if "next" not in job:  # A program relies on the result of the period "ever".
                    return "" if state == "running" else state
                if _parse_time(request["asked"]) < _parse_time(job["next"]):
                    return state
        return ""

    def _await_retry(self, name: str, failed_run: str, until: float) -> bool:
        """Sleep until a reading of now(). Return True sooner if the job has another latest run."""
        while until - now() > RECORD_POLL:
            sleep(RECORD_POLL)
            with contextlib.suppress(LockError):
                runs = self._job(name).get("runs")
                if not runs or runs[0]["began"] != failed_run:
                    return True
        sleep(until - now())
        return False

    def watch(self, name: str) -> Iterator[list[Holder]]:
        """Yield the holders of a lock now, and after each change. The list is empty if it is free.

        The result is a hint, and never a right to act. While no agent is available, the iterator
        blocks and retries.
        """
        agents = self._agents()
        index = ""
        while True:
            response = agents.get(f"{lock_path(name)}/holders?index={index}", waits=True)
            check_name(name, response)
            if response["index"] != index:
                index = response["index"]
                yield [Holder(h["host"], h.get("label", ""), "shared" in h, h.get("slot", 0))
                       for h in response["holders"]]

    def peek(self, name: str) -> bytes:
        """Return the value of a lock without acquiring it. It may show a write that later fails."""
        response = self._agents().get(lock_path(name) + "/value")
        check_name(name, response)
        return base64.b64decode(response.get("data") or "")


class _Deferral(NamedTuple):
    """The agent's decision that a caller must wait before its attempt."""

    ticket: str
    delay: float
    ends: float  # A reading of now().
    failed_run: str  # When the run began that has caused the wait.


def _attempt(
    lock: Lock, request: dict[str, Any], job: Callable[[Lease], object], give_up_at: float
) -> bool | _Deferral | LockTimeoutError | None:
    """Run the job if it is due, and return whether it has run, or else the wait before that.

    Return None if only slowness has kept the job from starting, so the caller should ask again.
    Return the error if the lock is busy. The job's own errors are raised.
    """
    deferral = lease = None
    started = False
    try:
        with lock as lease:
            decision = lease._store("POST", "begin", dict(request, now=_wall_clock()))
            if "deferral" in decision:
                delay = decision.get("delay_ms", 0) / 1000
                deferral = _Deferral(decision["deferral"], delay, now() + delay,
                                     decision["last"]["began"])
            if "warning" in decision:
                log.warning("%s", decision["warning"])
            if decision["run"]:
                lease.check()  # After a pause, another run may have succeeded.
                started = True
                _run_job(lease, job)
    except LockError as error:
        if isinstance(error, LockTimeoutError) and not lease:
            return error
        if lease and lease._session.balancer and not started:
            raise lease._session.balancer from None
        lost = isinstance(error, LockNotOwnedError)
        if deferral and lost:  # A deferred caller has done nothing, so its loss is harmless.
            return deferral
        was_forced = getattr(error, "reason", "") == "forced"
        was_slow = not was_forced if lost else lease and error.code in ("overloaded", "unreachable")
        if started or not was_slow or give_up_at - now() <= BEGIN_AGAIN_PAUSE:
            raise
        if lease:  # The next lease takes over an attempt that was recorded under this one.
            request["unused"] = [*request.get("unused", ()), lease.id][-MAX_UNUSED:]
        return None
    return deferral or bool(decision["run"])


def _run_job(lease: Lease, job: Callable[[Lease], object]) -> None:
    try:
        result = job(lease)
        if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
            raise TypeError("the job has returned an awaitable or a generator, so its work has not "
                            "run: pass a plain function")
    except BaseException as error:
        failure = {"state": "failed", "detail": _describe(error), "now": _wall_clock()}
        with contextlib.suppress(LockError):  # The attempt counts as failed in any case.
            _record_result(lease, failure, CLEANUP_TIME if is_interrupt(error) else RESULT_PATIENCE)
        raise
    success = {"state": "succeeded", "now": _wall_clock()}
    try:
        _record_result(lease, success, RESULT_PATIENCE)
    except BaseException as error:
        if is_interrupt(error):  # Without its result, the finished job would run again.
            with contextlib.suppress(LockError):
                _record_result(lease, success, CLEANUP_TIME)
        raise


def _describe(error: BaseException) -> str:
    """Describe a failure to all members, without the arguments of a command."""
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


def _wall_clock() -> str:
    return datetime.now().astimezone().isoformat()


def _parse_time(text: str) -> datetime:
    return datetime.fromisoformat(text.replace("Z", "+00:00"))  # Python 3.9 does not accept Z.


def _with_zone(period: str) -> str:
    """Append the machine's time zone, so that a day with a change of the clock is one period."""
    if len(period.split()) not in (1, 5) or period == "ever":  # A cron expression has five fields.
        return period
    with contextlib.suppress(OSError, ValueError, LookupError):
        path = os.environ.get("TZ", "").lstrip(":") or os.readlink("/etc/localtime")
        zone = path.rpartition("zoneinfo/")[2]
        local = datetime.now().astimezone()
        if local.astimezone(zoneinfo.ZoneInfo(zone)).utcoffset() == local.utcoffset():
            return f"{period} {zone}"
    return period


def _scheduler_zones(period: str) -> list[str]:
    """Return the other time zones in which cron may have read the schedule of this process."""
    zones = [os.environ.get("CRON_TZ", "").lstrip(":")]
    with contextlib.suppress(OSError):
        zones.append(os.readlink("/etc/localtime").rpartition("zoneinfo/")[2])
    return [zone for zone in zones if zone and period != "ever" and zone not in period.split()]
