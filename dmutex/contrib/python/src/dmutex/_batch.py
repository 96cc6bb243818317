"""One call renews all leases of a process that have the same agent, TTL and API token.

Each call is a long poll, so a loss is noticed at once. Only the background thread uses this module.
"""

from __future__ import annotations

import contextlib
import math
from typing import TYPE_CHECKING, Any

from ._agents import Agents, error_of
from ._connection import Agent, Connection
from ._credentials import TOKEN_REFUSALS, Pass
from ._errors import LockError
from ._loop import STEP, Limit, Task
from ._waiting import now

if TYPE_CHECKING:
    from ._session import Session

MAX_LEASES = 500  # The limit of one call.
MAX_PACE = 3.0  # A longer TTL does not slow down short polls.
JOIN_TIME = 0.025  # How long a new lease waits for its first renewal, and for others to join it.
TIME_PER_LEASE = 0.0004  # It slows down the renewals of many leases during an outage.
OVERDUE = 1.0  # How late a response may be before another connection is tried as well.
MAX_PATIENCE = 10.0  # How late a response may be at all, however long the TTL is.


class Batch(Task):
    """The leases that one call renews. Its clock is the task's clock for all of them."""

    def __init__(self, key: tuple[Agents, Agent, float, str | None]) -> None:
        super().__init__()
        self.urgent = True
        self._key = key
        self._agents, self._agent, _, self.token = key
        self._leases: dict[Session, None] = {}
        self._connection: Connection | None = None  # No other call may take it.
        self._set: tuple[str, list[Session]] = ("", [])  # The agent's name for the previous leases.
        self._polls = 0  # The number of calls so far.
        self._is_due = False  # The latest call has ended, or it lacks a lease.
        self._span = 0.0  # The longest validity of a lease so far.
        self._earliest = math.inf  # No deadline is earlier.
        self._begin_at = 0.0  # When the next call may begin, as a reading of now().
        self._extended_at = 0.0  # When the members will probably have extended the leases.

    @classmethod
    def join(cls, lease: Session) -> Batch:
        key = (lease.agents, lease.connection.agent, lease.ttl, lease.api_pass.token)
        batches: list[Batch] = lease.loop.batches.setdefault(key, [])
        batch = next((b for b in batches if len(b._leases) < MAX_LEASES), None)
        if not batch:
            batches.append(batch := cls(key))
            lease.loop.add(batch, batch._main())
        batch._leases[lease] = None
        batch._span = max(batch._span, lease.validity.seconds)
        batch._earliest = min(batch._earliest, lease.validity.deadline)
        batch._is_due = True
        batch.wake()
        return batch

    def leave(self, lease: Session) -> None:
        del self._leases[lease]
        if not self._leases:
            self.wake()

    async def _main(self) -> None:
        while self._leases:
            self._is_due = False
            wait = self._start_poll()
            await self._supervise(wait + OVERDUE, ends_early=True)
            await self._supervise(self._begin_at - now(), ends_early=False)
        self.loop.batches[self._key].remove(self)
        if not self.loop.batches[self._key]:
            del self.loop.batches[self._key]
        if self._connection:
            self._connection.park()

    async def _supervise(self, seconds: float, ends_early: bool) -> None:
        """Wait, and meanwhile wake each lease whose time is over."""

        def is_over() -> bool:
            if now() + STEP >= self._earliest:
                for lease in self._leases:
                    if lease.must_stop():
                        lease.wake()
            return not self._leases or (ends_early and self._is_due)

        await self.after(seconds, is_over, STEP).sleep()

    def _start_poll(self) -> float:
        """Start a call beside any that is still open, and return how long the agent delays it."""
        self._earliest = min(lease.validity.deadline for lease in self._leases)
        leases = [lease for lease in self._leases if not lease.is_forgotten]
        least = min(max(JOIN_TIME, len(leases) * TIME_PER_LEASE), self._span / 16)
        wait = max(min(self._span, MAX_PACE) / 16, min(self._extended_at - now(), self._span / 10))
        if self._earliest - now() < self._span / 2:  # A lease must learn of an extension at once.
            wait = max(min(self._span, MAX_PACE) / 64, least)
        self._begin_at = now() + least
        self._polls += 1
        if leases:
            poll = Task()
            poll.urgent = True
            self.loop.add(poll, self._poll(poll, leases, wait, self._polls))
        return wait

    async def _poll(self, task: Task, leases: list[Session], wait: float, number: int) -> None:
        connection, self._connection = self._connection or Connection(self.loop, self._agent), None
        sent, started = now(), self.clock
        for lease in leases:
            lease.held_until = sent + lease.ttl
        results: list[Any]
        try:
            results = await self._send(task, connection, leases, wait)
            extensions = (r.get("extension_ms", 0) if isinstance(r, dict) else 0 for r in results)
            self._extended_at = sent + min(extensions) / 1000
        except Exception as error:  # noqa: BLE001  # No failure may end the renewals.
            results = [error] * len(leases)
            self._begin_at = now() + STEP
        for lease, result in zip(leases, results):
            if lease in self._leases:
                lease.note_renewal(result, sent, started)
                self._span = max(self._span, lease.validity.seconds)
        if self._connection or not self._leases:
            connection.park()
        else:
            self._connection = connection
        if number == self._polls:
            self._is_due = True
            self.wake()

    async def _send(
        self, task: Task, connection: Connection, leases: list[Session], wait: float
    ) -> list[dict[str, Any] | LockError]:
        """Return one result for each lease."""
        patience = max(OVERDUE, min(self._span / 2, MAX_PATIENCE))
        limit = task.after(wait + patience, lambda: not self._leases, 5 * STEP)
        api_pass = Pass(self.token)
        results = await self._call(connection, leases, wait, limit, api_pass)
        refused = [isinstance(r, LockError) and r.code in TOKEN_REFUSALS for r in results]
        if any(refused):
            await self._agents.files.reload(limit)
        for lease, is_refused in zip(leases, refused):
            token = self._agents.files.latest.token if is_refused else api_pass.token
            if token != self.token:  # The lease moves to the batch of that token.
                lease.api_pass.token = token
                lease.wake()
        return results

    async def _call(
        self, connection: Connection, leases: list[Session], wait: float, limit: Limit, api_pass: Pass
    ) -> list[dict[str, Any] | LockError]:
        """Make one call, and a second one if the set of the leases has ended."""
        (name, named), self._set = self._set, ("", [])
        body: dict[str, Any] = {"wait_ms": math.ceil(wait * 1000)}
        if named == leases:
            body["set"] = name
        listed = leases[:1] if "set" in body else leases
        body["leases"] = [{"lock": s.lock_name, "secret": s.grant["secret"]} for s in listed]
        response = await leases[0].send(connection, "POST /v1/renew", body, limit, api_pass=api_pass)
        if "set" in response:
            self._set = (response["set"], leases)
        if "set" in body and "common" in response:
            return [response["common"]] * len(leases)
        if "set" in body and response.get("leases") == []:
            return await self._call(connection, leases, 0, limit, api_pass)
        with contextlib.suppress(KeyError):
            if len(response["leases"]) == len(leases):
                return [r.get("lease") or error_of(r["error"]) for r in response["leases"]]
        raise LockError(f"the server at {self._agent} is not an agent: check DMUTEX_API")
