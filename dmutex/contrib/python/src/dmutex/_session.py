"""The protocol of one lease, as docs/CLIENTS.md describes it.

A background thread acquires, renews and releases the lease. The caller only opens a latch and waits
for others, so neither KeyboardInterrupt nor a canceled task can interrupt the protocol.
"""

from __future__ import annotations

import atexit
import contextlib
import math
import os
import secrets
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

from ._agents import MAX_WAIT, POLL_MS, POLL_TIMEOUT, Agent, Agents, lock_path, log
from ._clock import STEP, Latch, Stopwatch, now
from ._errors import LockError, LockNotOwnedError, LockTimeoutError, UnavailableError

CALL_TIMEOUT = 1.0  # The time limit of a release, and the lowest time limit of a renewal.
TRY_PATIENCE = 1.0  # How long a caller that does not wait retries an unavailable agent.
RENEW_INTERVAL = 0.25  # However long the TTL is, a holder learns of a loss within this time.
CLEANUP_TIME = 1.0  # How long a call waits for an unavailable agent after an interrupt.


class Session(threading.Thread):
    """One request for a lock, and its lease. The timeout is None for a wait without a limit."""

    agent: Agent  # It has the request or the lease.

    def __init__(
        self, agents: Agents, name: str, options: dict[str, Any], timeout: float | None,
        abandoned: Callable[[], bool],
    ) -> None:
        super().__init__(name=f"dmutex {name}", daemon=True)
        self.agents = agents
        self.lock_name = name
        self.path = lock_path(name)
        self.options = options
        self.pid = os.getpid()
        self.grant: dict[str, Any] = {}  # The response to acquire.
        self.failure: Exception | None = None  # Why the lock was not acquired.
        self.loss: LockNotOwnedError | None = None
        self.interrupted = False  # The caller must not wait long for the release.
        self.lost = _Lost(self)
        self.step_down = threading.Event()

        self.decided = Latch()  # The lock is held, or failure is set.
        self.ending = Latch()  # The caller has stopped its work or its wait.
        self.finished = Latch()  # The release is over.

        self._timeout = timeout
        self._wait_ends = now() + (math.inf if timeout is None else timeout)
        self.abandoned = abandoned
        self._request = ""  # The secret of the request, while an agent may have it.
        self._stopwatch = Stopwatch()
        self._deadline = 0.0  # The lease is valid until this reading of now().
        self._patience = 0.0  # The same deadline, as a reading of the stopwatch.
        self._renew_at = 0.0
        self._renew_limit = CALL_TIMEOUT
        self._too_slow: UnavailableError | None = None  # Set after a late renewal of a new lease.

    def is_ending(self) -> bool:
        return self.ending.is_open or self.abandoned() or self.pid != os.getpid()

    def confirm(self) -> LockNotOwnedError | None:
        """Return why the lease is not valid. Past the deadline, wait for a renewal or the loss."""
        if self.pid != os.getpid():
            return LockNotOwnedError(f"the lease of {self.lock_name!r} belongs to the parent "
                                     "process: check it there, and pass its fencing token to "
                                     "the child")
        while not self.loss:
            if self.is_ending() or sys.is_finalizing():
                return LockNotOwnedError(f"the lock {self.lock_name!r} was released",
                                         reason="released")
            if now() < self._deadline:
                return None
            time.sleep(STEP / 10)
        return LockNotOwnedError(str(self.loss), reason=self.loss.reason)

    def lose(self, error: LockNotOwnedError) -> None:
        if not self.loss:
            self.loss = error
            self.lost.set()
            self.step_down.set()

    def run(self) -> None:
        try:
            patience = TRY_PATIENCE if self._timeout == 0 else self._timeout
            self.agents.try_each(self._acquire_at, patience, self._pause)
        except LockTimeoutError as error:
            self.failure = error
        except Exception as error:
            self.failure = error
            self._withdraw()
        else:
            self.decided.open()
            self._keep_renewing()
            self._release()
        finally:
            self.decided.open()
            self.finished.open()

    def _call(self, call: str, body: object, give_up: Callable[[], bool]) -> dict[str, Any]:
        return self.agents.call(self.agent, f"POST {self.path}/{call}", body, give_up)

    def _pause(self) -> None:
        self._stopwatch.read()
        self.ending.step()
        self._raise_if_canceled()

    def _raise_if_canceled(self) -> None:
        if self.is_ending():
            raise LockError("the wait for the lock was canceled")

    def _acquire_at(self, agent: Agent, several: bool) -> None:
        self.agent = agent
        try:
            try:
                self._wait_in_queue(several)
            except UnavailableError as error:
                if error.code != "unreachable":
                    raise
                self._wait_in_queue(several)  # The lost response may have granted the lock.
        except UnavailableError as error:
            self._raise_if_canceled()
            if several or error.code == "too_slow":
                self._withdraw()
            raise

    def _wait_in_queue(self, several: bool) -> None:
        overdue = self._stopwatch.after(max(0, self._wait_ends - now()) + POLL_TIMEOUT)
        warning = None
        while not overdue():
            try:
                response = self._poll()
                if "secret" in response:
                    if self._adopt(response):
                        return
                elif response.get("code") != "waiting":
                    raise LockError(f"the server at {self.agent} is not an agent: check DMUTEX_API")
                if several and response.get("no_quorum"):
                    cause = (response.get("diagnosis") or response.get("joining")
                             or 'check "dmutex members"')
                    raise UnavailableError(f"the agent at {self.agent} has no quorum: {cause}",
                                           "no_quorum")
                if response.get("warning", warning) != warning:
                    warning = response["warning"]
                    log.warning("%s", warning)
            except LockNotOwnedError:  # The lease has ended before the caller learned of it.
                self._request = ""
            self._pause()
        raise self._too_slow or UnavailableError(
            f'the agent at {self.agent} has granted no valid lease in time: check "dmutex status"',
            "timeout")

    def _poll(self) -> dict[str, Any]:
        self._raise_if_canceled()
        self._request = self._request or secrets.token_hex(16)
        wait = min(max(0, self._wait_ends - now()), MAX_WAIT)
        limit = min(POLL_TIMEOUT, wait + CALL_TIMEOUT) if self._timeout else POLL_TIMEOUT
        body = dict(self.options, secret=self._request, wait_ms=int(wait * 1000), poll_ms=POLL_MS)
        return self._call("acquire", body, self._stopwatch.after(limit, self.is_ending))

    def _adopt(self, grant: dict[str, Any]) -> bool:
        """Renew a new lease, because only that starts its TTL. Report whether it is usable."""
        self.grant = grant
        self._deadline = self._patience = 0.0
        began = self._stopwatch.read()
        try:
            self._renew(self._stopwatch.after(POLL_TIMEOUT, self.is_ending))
        except (LockNotOwnedError, UnavailableError):
            if (took := self._stopwatch.read() - began) > CALL_TIMEOUT:
                self._note_late_renewal(took)
            raise
        took = self._stopwatch.read() - began
        if began + 2 * took + 2 * STEP < self._patience:  # The next response is in time too.
            return now() < self._deadline
        self._note_late_renewal(took)
        return False

    def _note_late_renewal(self, took: float) -> None:
        """Give up at the second late renewal. The first one may be an accident."""
        again = self._too_slow is not None
        error = UnavailableError(
            f"the agent at {self.agent} responds too slowly to keep a lease (a renewal took "
            f"{took:.1f} s), so the lock was released: use a nearer agent or a longer ttl",
            "too_slow")
        self._too_slow = None if again else error
        if again:
            raise error

    def _withdraw(self) -> None:
        """Leave the queue. If that fails, the agent drops the request within its lease TTL."""
        limit = POLL_TIMEOUT if self.grant else 5 * STEP  # A renewed lease would last for its ttl.
        if self._request:
            with contextlib.suppress(LockError):
                self._call("release", {"secret": self._request}, self._stopwatch.after(limit))
        self._request = ""

    def _renew(self, give_up: Callable[[], bool]) -> None:
        sent = now()
        started = self._stopwatch.read()
        response = self._call("renew", {"secret": self.grant["secret"]}, give_up)
        valid = response.get("valid_ms", 0) / 1000
        self._deadline = max(self._deadline, sent + valid)
        self._patience = max(self._patience, started + valid)
        self._renew_at = sent + min(valid / 8, RENEW_INTERVAL)
        self._renew_limit = max(CALL_TIMEOUT, min(valid / 2, POLL_TIMEOUT))
        if "step_down" in response:
            self.step_down.set()

    def _must_stop(self) -> bool:
        """Report whether the caller is done, or the deadline would pass within the next step."""
        return self.is_ending() or self._stopwatch.read() + STEP >= self._patience

    def _keep_renewing(self) -> None:
        cause: object = "the agent could not extend it"
        while not self.loss and not self.ending.step() and not self._must_stop():
            try:
                if now() >= self._renew_at:
                    self._renew(self._stopwatch.after(self._renew_limit, self._must_stop))
            except LockNotOwnedError as error:
                self.lose(error)
            except Exception as error:  # The deadline stands, whatever has failed.
                cause = error
        if not self.is_ending():
            self._expire(cause)
        # The work may still be running, so the lock must not be released yet.
        expired = self._stopwatch.after(self.grant["ttl_ms"] / 1000, self.is_ending)
        while not expired():
            self.ending.step()

    def _expire(self, cause: object) -> None:
        self.lose(LockNotOwnedError(f"the lock {self.lock_name!r} was lost, because its lease was "
                                    f"not renewed in time: {cause}", reason="expired"))

    def _release(self) -> None:
        """Release the lock, and set loss unless it is certain that the lock was held until now."""
        in_time = now() < self._deadline
        body = {"secret": self.grant["secret"], "gave_up": self.loss is not None}
        overdue = self._stopwatch.after(CLEANUP_TIME)
        while True:
            try:
                self._call("release", body, self._stopwatch.after(CALL_TIMEOUT))
                return
            except LockNotOwnedError as error:
                harmless = error.reason == "released" or (error.reason == "unknown" and in_time)
                if not harmless:
                    self.lose(error)
                return
            except LockError as error:
                hurried = self.interrupted and overdue()
                if self.loss or hurried or self._stopwatch.read() >= self._patience:
                    if not in_time:
                        self._expire(error)
                    return
            time.sleep(STEP)


class _Lost(threading.Event):
    """An event that is right even if the background thread has not yet run after a pause."""

    def __init__(self, session: Session) -> None:
        super().__init__()
        self._session = session

    def is_set(self) -> bool:
        error = self._session.confirm()
        return error is not None and error.reason != "released"

    def wait(self, timeout: float | None = None) -> bool:
        return self.is_set() or super().wait(timeout) or self.is_set()


@atexit.register
def _release_at_exit() -> None:
    """Release the remaining leases, unless a daemon thread may still be working under one."""
    threads = [t for t in threading.enumerate() if t is not threading.main_thread()]
    sessions = [t for t in threads if isinstance(t, Session)]
    if len(sessions) == len(threads):
        for session in sessions:
            session.ending.open()
    end = now() + POLL_TIMEOUT
    for session in sessions:
        while session.is_ending() and not session.finished.step() and now() < end:
            pass
