"""The protocol of one lease, as docs/programs/CLIENTS.md describes it.

A task in the background thread acquires, renews and releases the lease. The caller only sets flags
and waits for events, so neither KeyboardInterrupt nor a cancellation can interrupt the protocol.
"""

from __future__ import annotations

import atexit
import contextlib
import itertools
import math
import os
import secrets
import sys
import threading
from collections.abc import Callable
from typing import Any

from ._admission import Admission
from ._agents import (
    LONG_POLL, MAX_WAIT, POLL_SLACK, POLL_TIMEOUT, SHORT_POLL, Agents, check_name, lock_path,
    needs_watching,
)
from ._batch import JOIN_TIME, MAX_PACE, Batch
from ._caller import describe_process
from ._connection import Agent, Connection
from ._credentials import Pass
from ._errors import (
    LoadBalancerError, LockError, LockNotOwnedError, LockTimeoutError, UnavailableError,
    is_broken_link, silence_error,
)
from ._loop import STEP, Limit, Loop, Task, never
from ._order import Ticket
from ._waiting import (
    Event, cooperative_gate, current_caller, current_thread, native_gate, now, sleep, wall_clock,
)

CALL_TIMEOUT = 1.0  # The lowest time limit of a renewal.
TRY_PATIENCE = 1.0  # How long a caller that does not wait retries an unavailable agent.
TRY_ADMISSION = 3.0  # How long a caller that does not wait for the lock waits for admission.
ABANDON_TIME = 0.25  # How soon a lease notices that its with statement has ended without __exit__.
BEGIN_TIME = 20.0  # How long after the end of its wait the agent may decide whether a job runs.
RESULT_PATIENCE = 600  # How long the result of a job is retried, as in the Go client.
CLEANUP_TIME = 1.25  # How long a call waits for an unavailable agent after an interrupt.
ANSWER_TIME = 0.5  # How late a healthy agent answers a poll.
EXIT_TIME = 3.0  # How long the exit of the interpreter waits for releases.


class _Validity:
    """The result of one renewal. Any thread may ask whether it is over.

    The lease ends at the deadline, by the real clock. The only exception is a pause of the
    interpreter that has kept the agent from answering. The agent holds the lease for its ttl, so a
    renewal may still confirm it. The holder's checks wait for it briefly, by the real clock.
    """

    def __init__(self, sent: float = 0.0, seconds: float = 0.0, answer_by: float = 0.0) -> None:
        self.seconds = seconds
        self.deadline = sent + seconds  # A reading of now().
        self.answer_by = answer_by  # From this reading of the task's clock, the agent is at fault.
        self.confirm_time = min(CALL_TIMEOUT, seconds / 3)  # The time for that renewal.
        self._confirm_by: float | None = None  # When it ends on the task's clock, after a pause.

    def shift(self, seconds: float) -> None:
        """Continue on a task's clock that is some seconds ahead of the previous one."""
        self.answer_by += seconds
        if self._confirm_by is not None:
            self._confirm_by += seconds

    def is_over(self, reading: float, task_clock: float, held_until: float) -> bool:
        if self._confirm_by is None:
            if task_clock >= self.answer_by:
                return reading + STEP >= self.deadline  # The next check would be too late.
            if reading < self.deadline:
                return False
            self._confirm_by = task_clock + self.confirm_time
        return task_clock >= self._confirm_by or reading >= held_until


class Session(Task):
    """One request for a lock, and its lease. Its result is known once the lock is held."""

    connection: Connection  # The connection to the agent that has the request or the lease.

    def __init__(
        self, agents: Agents, name: str, options: dict[str, Any], timeout: float,
        agent_wait: float | None, timeout_note: str,
    ) -> None:
        super().__init__()
        self.agents = agents
        self.lock_name = name
        self.path = lock_path(name)
        self.options = options
        self.caller = current_caller()
        self.thread = current_thread()
        self.began = now()
        self.in_block = False  # The session began in __enter__, and not in acquire.
        self.abandoned: Callable[[], bool] = never  # Reports that its with statement has ended.
        self.grant: dict[str, Any] = {}  # The response to acquire.
        self.loss: LockNotOwnedError | None = None
        self.interrupted = False  # The caller must not wait long for the release.
        self.lost = _LossEvent(self)
        self.step_down = _LossEvent(self)
        self.step_down_at = math.inf  # When the agent first asked the holder to step down.
        self.validity = _Validity()
        self.held_until = 0.0  # The time of the latest attempt to renew, plus the TTL.
        self.is_forgotten = False  # The agent has crashed, but the members honor the deadline.
        self.is_unstarted = "job" in options  # The release removes the attempt of the job.
        self.is_ordered = False  # The caller is an asyncio task, so its call has a place in an order.
        self.api_pass = Pass()
        self.max_hold = math.inf
        self.overdue_at = math.inf  # When max_hold ends the lease.
        self.finished = Event()  # The request or the lease has been released.

        self._process = describe_process(self.loop.pid)
        self._ticket: Ticket | None = None
        self._sequence = itertools.count(1)
        self._timeout = timeout
        self._agent_wait = agent_wait
        self._timeout_note = timeout_note
        self._requested_at = 0.0  # When the latest acquire call was sent.
        self._request = ""  # The secret of the request, while an agent may have it.
        self._waits_at: Agent | None = None
        self._queued_at: Agent | None = None  # The agent that has accepted the request.
        self._trusts_agent = False  # If this is false, the next poll checks the agent's health.
        self._grantor = b""  # The name of the agent that has granted the lease.
        self._timer: Task = self  # The task whose clock counts for the validity.
        self._failure: object = "the agent could not extend it, or the interpreter was paused"
        self._too_slow: UnavailableError | None = None  # Set after a late renewal of a new lease.

    @property
    def ttl(self) -> float:
        return float(self.grant.get("ttl_ms", 0)) / 1000

    def is_inherited(self) -> bool:
        return self.loop.pid != os.getpid()

    def is_ending(self) -> bool:
        return self.canceled or self.abandoned() or self.is_inherited() or self._is_too_late()

    def _is_too_late(self) -> bool:
        """Report whether a daemon thread waits for a lock that the exit would leave unreleased."""
        return not self.settled and self.loop.exiting not in (None, self.thread)

    def state(self) -> str:
        if self.is_inherited():
            return "inherited"
        if self.loss:
            return "lost"
        if self.is_ending():
            return "released"
        return "held" if now() < self.validity.deadline else "unconfirmed"

    def confirm(self) -> LockNotOwnedError | None:
        """Return why the lease is not valid. Past the deadline, wait for a renewal or the loss."""
        if self.is_inherited():
            return LockNotOwnedError(f"the lease of {self.lock_name!r} belongs to the parent "
                                     "process: check it there, and pass its fencing token to "
                                     "the child")
        give_up_at = math.inf
        while not self.loss:
            if self.is_ending() or sys.is_finalizing():
                return LockNotOwnedError(f"the lock {self.lock_name!r} was released",
                                         reason="released")
            if self._end_if_overdue():
                continue
            if now() < self.validity.deadline:
                return None
            # A busy interpreter can starve the background thread, so the caller ends the lease.
            give_up_at = min(give_up_at, now() + self.validity.confirm_time)
            if now() >= give_up_at or self._has_expired():
                self._expire(self._failure)
                continue
            if not self.loop.can_wait():
                return LockNotOwnedError(f"a finalizer cannot confirm the lease of "
                                         f"{self.lock_name!r}: check it earlier", reason="expired")
            sleep(STEP / 10)
        return LockNotOwnedError(str(self.loss), reason=self.loss.reason)

    def lose(self, error: LockNotOwnedError) -> None:
        if not self.loss:
            self.loss = error
            self.lost.set()
            self.step_down.set()

    def _end_if_overdue(self) -> bool:
        if now() < self.overdue_at:
            return False
        self.lose(LockNotOwnedError(f"the lock {self.lock_name!r} was lost, because it was held for longer "
                                    f"than max_hold ({self.max_hold:g} s)", reason="overdue"))
        return True

    def storage_headers(self) -> str:
        """Return the headers of the next call for the value or the job."""
        return f"Lease-Secret: {self.grant['secret']}\r\nLease-Sequence: {next(self._sequence)}\r\n"

    def abort(self, error: LockError) -> None:
        if hasattr(self, "connection"):
            self.connection.close()
        self._expire(error)
        self._finish()
        super().abort(error)

    async def main(self) -> None:
        try:
            await self._acquire()
        except Exception as error:
            is_busy = isinstance(error, LockTimeoutError)
            if is_busy or (isinstance(error, UnavailableError) and not self._wait_left()):
                error.args = (f"{error}{self._timeout_note}",)
            if not is_busy and getattr(error, "code", "") != "skipped":
                await self._withdraw()
            await self._fail(error)
        else:
            self.connection.park()
            self.overdue_at = now() + self.max_hold
            self.settle()
            await self._keep_renewing()
            self.step_down.set()
            await self._release()
            self._finish()

    async def _acquire(self) -> None:
        if self.is_ordered:
            kind = "shared" if self.options["shared"] else "slot" if self.options["limit"] > 1 else "exclusive"
            self._ticket = Ticket(self, (self.agents, self.lock_name), kind)
            await self._ticket.await_turn(self._wait_left())
        try:
            await self.agents.try_each(self, self._acquire_at, self._retry_deadline)
        finally:
            if self._ticket:
                self._ticket.leave()

    def _finish(self) -> None:
        if hasattr(self, "connection"):
            self.connection.park()
        self.finished.set()

    async def _fail(self, error: Exception) -> None:
        self._finish()
        if self._is_too_late():  # Most daemon threads end with the process, and print no traceback.
            await self.after(2 * EXIT_TIME).sleep()
            error = UnavailableError(f"cannot acquire {self.lock_name!r} in a daemon thread while "
                                     "the interpreter is exiting: stop the thread first", "closed")
        self.settle(error=error)

    async def _call(self, call: str, body: object, limit: Limit) -> dict[str, Any]:
        return await self.send(self.connection, f"POST {self.path}/{call}", body, limit)

    async def send(
        self, connection: Connection, request: str, body: object, limit: Limit, headers: str = "",
        api_pass: Pass | None = None,
    ) -> dict[str, Any]:
        """Like Agents.call, for a call that must reach the same agent as the earlier ones."""
        try:
            response = await self.agents.call(
                connection, request, body, limit, headers, api_pass or self.api_pass)
        except LockError:
            await self._reject_balancer(connection, limit)
            raise
        await self._reject_balancer(connection, limit)
        return response

    async def _reject_balancer(self, connection: Connection, limit: Limit) -> None:
        try:
            await self.agents.reject_balancer(connection, self.path, limit)
        except LoadBalancerError as error:
            if self.settled:
                self._expire(error)
            raise error from None

    async def _acquire_at(self, agent: Agent, several: bool) -> None:
        self.connection = Connection(self.loop, agent)
        self._waits_at = agent
        self.api_pass = Pass()
        try:
            if "job" in self.options:  # Behind a load balancer, its result could not be recorded.
                await self.agents.check_once(agent, self.path, self.after(CALL_TIMEOUT, self.is_ending))
            try:
                await self._wait_in_queue(several)
            except UnavailableError as error:
                if not is_broken_link(error):
                    raise
                await self._wait_in_queue(several)  # The lost response may have granted the lock.
        except UnavailableError as error:
            self._resign(agent_failed=not self.is_ending())
            self.raise_if_canceled()
            if several or error.code == "too_slow":
                await self._withdraw()
            self.connection.close()
            raise
        finally:
            self._resign(agent_failed=False)

    async def _wait_in_queue(self, several: bool) -> None:
        agent = self.connection.agent
        is_job = "job" in self.options
        overdue = self.after(self._wait_left() + (BEGIN_TIME if is_job else POLL_TIMEOUT))
        warning = None
        self._trusts_agent = False
        while not overdue.is_over():
            try:
                response = await self._poll(several)
                if self._ticket and ("secret" in response or "holder" in response):
                    self._ticket.note_queued()
                if "secret" in response:
                    if await self._adopt(response):
                        return
                elif response.get("code") != "waiting":
                    raise LockError(f"the server at {agent} is not an agent: check DMUTEX_API")
                elif response.get("beginning"):
                    continue
                if several and response.get("no_quorum"):
                    cause = (response.get("diagnosis") or response.get("joining")
                             or 'check "dmutex members"')
                    raise UnavailableError(f"the agent at {agent} has no quorum: {cause}",
                                           "no_quorum")
                if response.get("warning", warning) != warning:
                    warning = response["warning"]
                    self.warn(str(warning))
            except LockNotOwnedError as error:  # The lease has ended before the caller learned of it.
                if is_job and error.reason == "forced":
                    raise
                if is_job:  # The agent may think that the job has started.
                    await self._withdraw()
                self._request = ""
            await self.pause(STEP)
        raise self._too_slow or UnavailableError(
            f'the agent at {agent} has granted no valid lease in time: check "dmutex status"',
            "no_quorum")

    def _retry_deadline(self) -> float:
        """Return until when unavailable agents are tried again."""
        deadline = self.began + (self._timeout or TRY_PATIENCE)
        responded_at = self.agents.responded_at
        if self._agent_wait is not None:
            return min(deadline, max(self.began, responded_at) + self._agent_wait)
        # A very long timeout must not hide a wrong address, so it counts as none at first.
        return math.inf if self._timeout > MAX_WAIT and math.isinf(responded_at) else deadline

    def _wait_left(self) -> float:
        return max(0, self.began + self._timeout - now())

    async def _poll(self, several: bool) -> dict[str, Any]:
        """Make a long poll, unless this waiter has to check the health of the agent.

        One waiter of the process, the sentinel, does that for all others with short polls.
        """
        self.urgent = False
        agent = self.connection.agent
        if not self._request or self._queued_at != agent:
            self._trusts_agent = True
            return await self._request_when_admitted(agent)
        if self._trusts_agent and needs_watching(agent, several):
            self.loop.sentinels.setdefault(agent, self)
        if self._trusts_agent and self.loop.sentinels.get(agent) is not self:
            try:
                return await self._request_lock(LONG_POLL, lambda: not self._trusts_agent)
            except UnavailableError:
                if self._trusts_agent:
                    raise
        self._trusts_agent = True
        return await self._request_lock(SHORT_POLL, never)

    async def _request_when_admitted(self, agent: Agent) -> dict[str, Any]:
        """Make the first call of a request at an agent, once that agent has room for it."""
        admission = self.loop.admissions.setdefault(agent, Admission())
        patience = self._timeout or TRY_ADMISSION
        end = self.began + patience
        if not await admission.enter(self, end - now(),
                                     lambda: end - now() > min(patience / 2, CALL_TIMEOUT)):
            self.raise_if_canceled()
            problem = f"the agent at {agent} has not answered the earlier calls of this process"
            if now() - admission.answered_at < POLL_SLACK:
                raise UnavailableError(f"{problem}: wait longer, or make fewer calls at a time", "overloaded")
            raise silence_error(f"{problem}: check that it is running and can be reached")
        began, sent = self.clock, now()
        answered = False
        try:
            response = await self._request_lock(SHORT_POLL, never, admission.is_crowded() or self.is_ordered)
            answered = not response.get("overloaded")
            self._queued_at = agent
            return response
        except LockError as error:
            answered = error.code in ("busy", "skipped")
            if error._is_silence and admission.answered_at < sent and not self.is_ending():
                admission.dismiss_waiting()
            raise
        finally:
            admission.leave(self, self.clock - began, patience, answered)

    async def _request_lock(
        self, poll: float, cancel: Callable[[], bool], until_queued: bool = False
    ) -> dict[str, Any]:
        self.raise_if_canceled()
        self._request = self._request or secrets.token_hex(16)
        wait = min(self._wait_left(), MAX_WAIT)
        limit = min(poll + POLL_SLACK, wait + CALL_TIMEOUT) if self._timeout else POLL_TIMEOUT
        body = dict(self.options, secret=self._request, wait_ms=int(wait * 1000),
                    poll_ms=int(poll * 1000), process=self._process)
        if "job" in body:  # The agent may begin the job after the wait has ended.
            body.update(job=dict(body["job"], now=wall_clock()),
                        poll_ms=int(min(poll, limit - CALL_TIMEOUT / 2) * 1000))
        if until_queued:
            body["until_queued"] = True
        give_up = self.after(limit, lambda: self.is_ending() or cancel())
        self._requested_at = now()
        return await self._call("acquire", body, give_up)

    def _resign(self, agent_failed: bool) -> None:
        """Stop being the sentinel. After a failure, each other waiter checks the agent itself."""
        agent = self.connection.agent
        self._waits_at = None
        if self.loop.sentinels.get(agent) is not self:
            return
        del self.loop.sentinels[agent]
        for other in reversed(_sessions(self.loop)):  # The newest one probably waits the longest.
            if other._waits_at == agent:
                self.loop.sentinels.setdefault(agent, other)
                other._trusts_agent = False
                other.wake()
                if not agent_failed:
                    return

    async def _adopt(self, grant: dict[str, Any]) -> bool:
        """Renew a new lease if it has aged, or has a long TTL. Report whether it is usable."""
        self.grant = grant
        self._grantor = self.agents.name_at(self.connection.agent)
        check_name(self.lock_name, grant)
        self.urgent = True
        self.validity = _Validity()
        began = self.clock
        valid, age = grant.get("valid_ms", 0) / 1000, now() - self._requested_at
        if valid > self.ttl * 2 / 3 and age < min(valid, MAX_PACE) / 8:
            self.held_until = self._requested_at + valid
            self._update(grant, self._requested_at, began - age)
            return True
        try:
            await self._renew()
        except (LockNotOwnedError, UnavailableError) as error:
            if isinstance(error, UnavailableError) and self._accepts_stale_grant():
                self._update(grant, self._requested_at, began)
                self._note_failure(error)
                return True
            if (took := self.clock - began) > CALL_TIMEOUT:
                self._note_late_renewal(took)
            raise
        took = self.clock - began
        if 2 * took + 2 * STEP < self.validity.seconds:  # The next response is in time too.
            return now() < self.validity.deadline
        self._note_late_renewal(took)
        return False

    def _accepts_stale_grant(self) -> bool:
        """Report whether the caller receives a new lease, although its renewal has failed.

        A caller that cannot wait out the outage would otherwise fail, and leave the lock blocked
        until that lease expires.
        """
        left: float = self._requested_at + self.grant.get("valid_ms", 0) / 1000 - now()
        return not self.is_ending() and self._wait_left() < self.ttl and left > self.ttl / 3

    def _note_late_renewal(self, took: float) -> None:
        """Give up at the second late renewal. The first one may be an accident."""
        again = self._too_slow is not None
        error = UnavailableError(
            f"the agent at {self.connection.agent} responds too slowly to keep a lease (a renewal "
            f"took {took:.1f} s), so the lock was released: use a nearer agent or a longer ttl",
            "too_slow")
        self._too_slow = None if again else error
        if again:
            raise error

    async def _withdraw(self) -> None:
        """Leave the queue. If that fails, the agent drops the request within its lease TTL."""
        limit = POLL_TIMEOUT if self.grant else 5 * STEP  # A renewed lease would last for its ttl.
        if self._request:
            with contextlib.suppress(Exception):
                await self._call("release", self._release_body(self._request), self.after(limit))
        self._request = ""

    def _release_body(self, secret: str) -> dict[str, Any]:
        return {"secret": secret, "unstarted": self.is_unstarted}

    async def _renew(self) -> None:
        sent = now()
        started = self.clock
        self.held_until = sent + self.ttl
        limit = self.after(POLL_TIMEOUT, self.is_ending, STEP)
        response = await self._call("renew", {"secret": self.grant["secret"]}, limit)
        self._update(response, sent, started)

    def note_renewal(self, result: dict[str, Any] | Exception, sent: float, started: float) -> None:
        """Apply the result of a call of the batch."""
        agent = self.connection.agent
        if isinstance(result, dict):
            self._update(result, sent, started)
        elif self.is_ending():
            pass
        elif isinstance(result, LoadBalancerError):
            self._expire(result)
        elif isinstance(result, LockNotOwnedError) and result.reason != "unknown":
            self.lose(result)
        elif isinstance(result, LockNotOwnedError) and self.agents.name_at(agent) != self._grantor:
            self._note_failure(LockError(f"another agent answers at {agent}: if that address is a "
                                         "load balancer, list the address of each agent instead"))
        else:
            self.is_forgotten = isinstance(result, LockNotOwnedError)
            self._note_failure(result)
        if self._end_if_overdue() or self.loss or self.abandoned():
            self.wake()

    def _update(self, response: dict[str, Any], sent: float, started: float) -> None:
        """Apply a response. Its call began at these readings of now() and of the task's clock."""
        valid = response.get("valid_ms", 0) / 1000
        answer_by = min(self._timer.clock + valid / 10 + ANSWER_TIME, started + valid - STEP)
        if sent + valid > self.validity.deadline:
            self.validity = _Validity(sent, valid, answer_by)
        else:
            self.validity.answer_by = answer_by
        if "step_down" in response:
            self.step_down_at = min(self.step_down_at, now())
            self.step_down.set()

    def _note_failure(self, error: Exception) -> None:
        """Record a failed renewal. The deadline stands, whatever has failed."""
        self._failure = str(error)
        self.validity.answer_by = self._timer.clock

    def _has_expired(self) -> bool:
        reading = now()  # Read the clock first, because a renewal may replace self.validity.
        return self.validity.is_over(reading, self._timer.clock, self.held_until)

    def must_stop(self) -> bool:
        return self._end_if_overdue() or self.is_ending() or self.loss is not None or self._has_expired()

    async def _keep_renewing(self) -> None:
        await self.after(min(JOIN_TIME, self.ttl / 64), self.must_stop).sleep()
        while not self.must_stop():
            await self._renew_in_batch()
        if self.loss and self.loss.reason == "overdue" and "job" in self.options and not self.is_unstarted:
            await self._record_overdue_job()
        if not self.is_ending():
            self._expire(self._failure)
        # The work may still be running, so the lock must not be released yet.
        await self.after(self.ttl, self.is_ending, ABANDON_TIME).sleep()

    async def _renew_in_batch(self) -> None:
        """Stay in a batch until the lease must stop, or needs another API token."""
        batch = Batch.join(self)
        self.validity.shift(batch.clock - self.clock)
        self._timer = batch
        await self.after(
            self.overdue_at - now(), lambda: self.must_stop() or self.api_pass.token != batch.token).sleep()
        batch.leave(self)
        self.validity.shift(self.clock - batch.clock)
        self._timer = self

    async def _record_overdue_job(self) -> None:
        """The agent keeps the lock for one more TTL, in which a job that hangs can still get its result."""
        while True:
            result = {"state": "failed", "detail": "stopped after max_hold", "final": True, "now": wall_clock()}
            try:
                await self.send(self.connection, f"POST {self.path}/finish", result, self.after(POLL_TIMEOUT),
                                self.storage_headers())
                return
            except LockError as error:
                if error.code in ("not_held", "bad_request") or now() >= self.validity.deadline:
                    return
            await self.after(STEP).sleep()

    def _expire(self, cause: object) -> None:
        self.lose(LockNotOwnedError(f"the lock {self.lock_name!r} was lost, because its lease was "
                                    f"not renewed in time: {cause}", reason="expired"))

    async def _release(self) -> None:
        """Release the lock, and set loss unless it is certain that the lock was held until now."""
        in_time = now() < self.validity.deadline
        body = dict(self._release_body(self.grant["secret"]), gave_up=self.loss is not None)
        overdue = self.after(CLEANUP_TIME)

        def is_hurried() -> bool:
            return (self.interrupted or self.loss is not None) and overdue.is_over()

        while True:
            try:
                await self._call("release", body, self.after(POLL_TIMEOUT, is_hurried, STEP))
                return
            except LockNotOwnedError as error:
                harmless = error.reason == "released" or (error.reason == "unknown" and in_time)
                if not harmless:
                    self.lose(error)
                return
            except Exception as error:
                if self.loss or is_hurried() or self._has_expired():
                    if not in_time:
                        self._expire(error)
                    return
            await self.after(STEP).sleep()


class _LossEvent(Event):
    """An event that a loss sets. It reads the clock, because the background thread may be late."""

    def __init__(self, session: Session) -> None:
        super().__init__()
        self._session = session
        self.was_seen = False  # The holder has learned that the event is set.

    def is_set(self) -> bool:
        if super().is_set():
            self.was_seen = True
            return True
        error = self._session.confirm()
        return error is not None and error.reason != "released"

    def wait(self, timeout: float | None = None) -> bool:
        end = math.inf if timeout is None else now() + timeout
        while not self.is_set():
            if now() >= end:
                return False
            session = self._session
            deadline = math.inf if session.is_ending() else min(session.validity.deadline, session.overdue_at)
            super().wait(min(end, deadline) - now())
        return True


@atexit.register
def _release_at_exit() -> None:
    """Release the remaining leases. If other code may be working, ask its holders to step down."""
    loop = Loop.existing()
    if not loop:
        return
    sessions = _sessions(loop)
    threads = [t for t in threading.enumerate() if t is not threading.main_thread()]
    greenlets = [s for s in sessions if not getattr(s.thread(), "dead", True)]
    if threads or greenlets:
        loop.exiting = current_thread()
        for session in _sessions(loop):  # No other thread can acquire a lock from now on.
            session.step_down.set()
            loop.post(session.wake)
    else:
        for session in sessions:
            session.cancel()
    end = now() + EXIT_TIME
    for session in _sessions(loop):
        if session.is_ending() or session.thread != loop.exiting:
            session.finished.wait_at(cooperative_gate if loop.exiting else native_gate, end - now())


def _sessions(loop: Loop) -> list[Session]:
    return [task for task in loop.tasks.copy() if isinstance(task, Session)]
