"""The holder's view of a lease."""

from __future__ import annotations

import base64
import collections
import inspect
import math
import threading
from collections.abc import Callable
from typing import Any

from ._connection import Connection
from ._errors import LockError, LockNotOwnedError
from ._loop import STEP, Limit, Task, never, run
from ._session import Session

MAX_VALUE_BYTES = 1024
STORAGE_TIMEOUT = 20.0  # It limits all attempts together.
ATTEMPT_TIMEOUT = 16.0  # An agent responds within 15 seconds.
RETRIED_CODES = ("closed", "out_of_order", "overloaded", "no_agent")


class Lease:
    """The right to work under a lock. It renews itself, and is safe for use by several threads.

    lost is set when another caller may hold the lock. Like check(), lost.is_set() confirms the
    lease first if its deadline has passed. A release does not set the event.

    step_down is set when the holder should finish its work and release the lock: an operator has
    asked for it, the agent is shutting down, the interpreter is exiting, or the lease is lost. It
    confirms the lease in the same way. It is also set before the release.
    """

    def __init__(self, session: Session) -> None:
        self.name = session.lock_name
        self.lost: threading.Event = session.lost
        self.step_down: threading.Event = session.step_down
        self._session = session
        self._storing: collections.deque[Task] = collections.deque()  # Only the first one runs.
        self._ends_at_step_down = False

    def __repr__(self) -> str:
        grant = self._session.grant
        fields = "".join(f" {key}={grant[key]}" for key in ("token", "slot", "id") if key in grant)
        return f"<dmutex.Lease {self.name!r} {self._session.state()}{fields}>"

    @property
    def id(self) -> str:
        """The ID of the lease, as in logs and in "dmutex locks"."""
        return str(self._session.grant["id"])

    @property
    def token(self) -> int:
        """The fencing token, which exceeds those of all earlier leases of the lock or slot."""
        if "token" not in self._session.grant:
            raise LockError("a shared lease has no fencing token: acquire the lock exclusively")
        return int(self._session.grant["token"])

    @property
    def slot(self) -> int:
        """The slot of the semaphore, from 1 to its limit. It is 0 without a limit."""
        return int(self._session.grant.get("slot", 0))

    def check(self) -> None:
        """Raise LockNotOwnedError unless the lock is held now.

        It blocks only if the deadline has passed in a pause of the interpreter. The lease is then
        renewed first, which takes 1 second at most. Under once and lead, it also raises LockError with
        the code "canceled" if step_down is set.
        """
        self._check_held()
        if self._ends_at_step_down and self.step_down.is_set():
            self._check_held()
            raise LockError(f"the holder of {self.name!r} was asked to step down", "canceled")

    def _check_held(self) -> None:
        if error := self._session.confirm():
            raise error

    def get(self) -> bytes:
        """Return the durable value of an exclusive lock, or b"" if it has none."""
        return base64.b64decode(self._store("GET", "value", None).get("data") or "")

    def set(self, data: bytes | str, *, ttl: float | None = None) -> None:
        """Store up to 1,024 bytes as the value of an exclusive lock. Empty data deletes the value.

        A str is encoded as UTF-8. The value expires after ttl seconds. The call blocks until the
        value is on the disks of a majority, for 20 seconds at most. After an error the write may
        have happened, and the next get() under any lease shows whether it did.
        """
        raw = data.encode() if isinstance(data, str) else data
        if len(raw) > MAX_VALUE_BYTES:
            raise ValueError(f"the value has {len(raw)} bytes: store {MAX_VALUE_BYTES} at most")
        body: dict[str, object] = {"data": base64.b64encode(raw).decode()}
        if ttl is not None:
            if not ttl > 0:
                raise ValueError(f"ttl is {ttl}: use a positive number of seconds, or None")
            body["ttl_ms"] = math.ceil(ttl * 1000)
        self._store("PUT", "value", body)

    def _store(
        self, method: str, call: str, body: object, seconds: float = STORAGE_TIMEOUT,
        is_late: Callable[[], bool] = never,
    ) -> dict[str, Any]:
        """Make a numbered call for the value or the job. Repeating such a call is harmless."""
        session = self._session

        async def main(task: Task) -> dict[str, Any]:
            def is_futile() -> bool:
                has_ended = session.is_ending() or session.loss is not None
                return task.is_ending() or has_ended or is_late()

            self._storing.append(task)
            try:
                await task.after(math.inf, lambda: self._storing[0] is task or is_futile()).sleep()
                request = f"{method} {session.path}/{call}"
                return await self._send(request, body, task.after(seconds, is_futile))
            finally:
                self._storing.remove(task)
                if self._storing:
                    self._storing[0].wake()

        self._check_held()
        try:
            return run(main)
        except LockNotOwnedError:
            raise
        except LockError:
            self._check_held()
            raise

    async def _send(self, request: str, body: object, overall: Limit) -> dict[str, Any]:
        session = self._session
        task = overall.task
        connection = Connection(task.loop, session.connection.agent)
        try:
            while True:
                limit = task.after(ATTEMPT_TIMEOUT, overall.is_over, STEP)
                try:
                    return await session.send(connection, request, body, limit, session.storage_headers())
                except LockNotOwnedError as error:
                    if not session.is_ending():
                        session.lose(error)
                    raise
                except LockError as error:
                    if error.code not in RETRIED_CODES:
                        raise
                    await task.after(STEP).sleep()
                    if overall.is_over():
                        raise
        finally:
            connection.park()


def check_work(work: object) -> None:
    """Reject a function whose call would use an attempt of a job without doing its work."""
    if inspect.iscoroutinefunction(work):
        raise TypeError("the work cannot be an async function: pass a plain one that calls asyncio.run")
    try:
        inspect.signature(work, follow_wrapped=False).bind(None)  # type: ignore[arg-type]
    except TypeError as error:
        raise TypeError(f"the work must be a function that takes the lease as its argument ({error})") from None
    except ValueError:
        pass  # Some built-in functions have no signature.


def run_work(work: Callable[[Lease], object], lease: Lease) -> None:
    """Call the function of a job or a leader, whose checks then obey a request to step down."""
    lease._ends_at_step_down = True
    result = work(lease)
    if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError("the function has returned an awaitable or a generator, so its work has not "
                        "run: pass a plain function")
