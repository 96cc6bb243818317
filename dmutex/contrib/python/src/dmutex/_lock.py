"""The lock object, and its with statements."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import json
import os
import sys
import threading
import weakref
from collections.abc import Callable, Sequence
from typing import Any, TypeVar, cast

from ._agents import MAX_WAIT, Agents, lock_path, log
from ._clock import never
from ._errors import LockError, LockNotOwnedError, LockTimeoutError, UnavailableError
from ._lease import Lease
from ._session import Session

F = TypeVar("F")

# The sessions that the current context has started, with their callers. It detects re-entry.
_started: contextvars.ContextVar[tuple[tuple[object, Session], ...]]
_started = contextvars.ContextVar("dmutex", default=())


def _caller() -> object:
    """Return the current task, or else the current thread."""
    with contextlib.suppress(RuntimeError):
        return asyncio.current_task() or threading.current_thread()
    return threading.current_thread()


class _Exit:
    """An __exit__ method that shows when its with statement has ended.

    KeyboardInterrupt can strike at the first instruction of __exit__, where nothing can catch it.
    A with statement looks up that method just before it calls __enter__, and references it until
    the statement ends. The session watches a weak reference, and releases the lock when it is dead.
    The method also receives the statement's session, because another thread may call it.
    """

    def __init__(self, method: Callable[..., object]) -> None:
        self._method = method

    def __get__(self, lock: Lock | None, owner: object = None) -> Callable[..., object]:
        if lock is None:
            return self._method
        entered: list[Session] = []
        bound = functools.partial(self._method, lock, entered=entered)
        lock._local.statement = (weakref.ref(bound), entered)
        return bound


def _ends_statement(method: F) -> F:
    return cast(F, _Exit(cast(Any, method)))


class Lock:
    """A named lock, which Client.lock returns. Use it in "with" or "async with".

    Threads and tasks may share the object, and each acquires a lease of its own. The lock is not
    reentrant: a caller that would wait forever for its own lease gets LockError.
    """

    def __init__(
        self, agents: Agents, name: str, options: dict[str, Any], timeout: float | None
    ) -> None:
        lock_path(name)
        self.name = name
        self._agents = agents
        self._options = options
        self._timeout = _seconds(timeout)
        self._held: dict[Lease, object] = {}  # The caller of each lease.
        self._local = threading.local()

    @property
    def lease(self) -> Lease:
        """The lease that this thread or task has acquired. Without one, it raises LockError."""
        if lease := self._own():
            return lease
        raise LockError(f"this thread or task has not acquired the lock {self.name!r}: "
                        "use a lock only in the thread or task that has acquired it")

    def acquire(self, blocking: bool = True, timeout: float | None = None) -> bool:
        """Wait for the lock, and return False if another caller holds it until the timeout.

        The default timeout is that of the lock, and -1 means no limit. If no agent is available,
        the call raises UnavailableError. If the lease has already ended, because the caller was
        paused, the call raises LockNotOwnedError.
        """
        if not blocking and timeout not in (None, -1):
            raise ValueError("can't specify a timeout for a non-blocking call")
        wait = self._timeout if timeout is None else _seconds(timeout)
        session = self._prepare(wait if blocking else 0, never)
        try:
            session.start()
            session.decided.wait()
            return bool(self._adopt(session))
        except LockTimeoutError:
            return False
        except BaseException:
            session.ending.open()
            raise

    def release(self) -> None:
        """Release the lock. Raise LockNotOwnedError if it was lost since acquire()."""
        session = self.lease._session
        session.ending.open()
        session.finished.wait()
        _report(session, None)

    def owned(self) -> bool:
        """Report whether this thread or task holds the lock through this object."""
        lease = self._own()
        return lease is not None and not lease.lost.is_set()

    def locked(self) -> bool:
        """Ask an agent whether anyone holds the lock. The result is only a hint.

        It raises UnavailableError if the agent has no quorum, and knows of no holder.
        """
        state = self._agents.get(lock_path(self.name))
        held = any(holder["holds"] for holder in state.get("holders") or ())
        if not held and not state["available"]:
            cause = state.get("diagnosis", "no quorum")
            raise UnavailableError(f"the holder of {self.name!r} is unknown: {cause}", "no_quorum")
        return held

    def __enter__(self) -> Lease:
        session = self._prepare_statement()
        try:
            session.start()
            session.decided.wait()
            return self._adopt(session)
        except BaseException:
            session.ending.open()
            raise

    async def __aenter__(self) -> Lease:
        session = self._prepare_statement()
        try:
            session.start()
            await session.decided.wait_async()
            return self._adopt(session)
        except BaseException:
            session.ending.open()
            raise

    @_ends_statement
    def __exit__(
        self, kind: object, error: object, traceback: object, entered: Sequence[Session] = ()
    ) -> None:
        session = self._end_statement(entered, error)
        # The garbage collector can close a generator in a session's thread, which must not block.
        if session and not isinstance(threading.current_thread(), Session):
            session.finished.wait()
            _report(session, error)

    @_ends_statement
    async def __aexit__(
        self, kind: object, error: object, traceback: object, entered: Sequence[Session] = ()
    ) -> None:
        if session := self._end_statement(entered, error):
            await session.finished.wait_async()
            _report(session, error)

    def _prepare_statement(self) -> Session:
        statement, entered = vars(self._local).pop("statement", (lambda: None, []))
        if statement() is None:  # The caller is not a with statement, but an ExitStack or the like.
            return self._prepare(self._timeout, never)
        session = self._prepare(self._timeout, lambda: statement() is None)
        entered.append(session)
        return session

    def _end_statement(self, entered: Sequence[Session], error: object) -> Session | None:
        session = entered[0] if entered else self._stacked_session()
        if not session:
            return None
        session.interrupted = is_interrupt(error)
        session.ending.open()
        return session if session.pid == os.getpid() else None

    def _stacked_session(self) -> Session | None:
        """Return the session of an ExitStack, which another thread or task may close."""
        callers = {lease._session: caller for lease, caller in self._leases().items()}
        candidates = [s for s in callers if s.abandoned is never]  # They have no with statement.
        if own := [s for s in candidates if callers[s] is _caller()]:
            return own[-1]
        if len(candidates) > 1:
            raise LockError(f"cannot determine which lease of {self.name!r} to release: "
                            "use a separate lock object for each ExitStack")
        return candidates[0] if candidates else None

    def _prepare(self, timeout: float | None, abandoned: Callable[[], bool]) -> Session:
        if sys.is_finalizing():  # Starting a thread would block forever.
            raise LockError(f"cannot acquire {self.name!r} while the interpreter is exiting")
        caller = _caller()
        active = [(c, s) for c, s in _started.get() if s.is_alive() and not s.is_ending()]
        endless = timeout is None or timeout > MAX_WAIT
        for other, session in active:
            same = (other, session.agents, session.lock_name) == (caller, self._agents, self.name)
            slots = session.options["limit"] and self._options["limit"]
            if same and endless and not slots and not session.failure:
                raise LockError(f"this thread or task has already acquired {self.name!r}, "
                                "and locks are not reentrant: release it first")
        with contextlib.suppress(ValueError, TypeError):
            if self.name in json.loads(os.environ.get("DMUTEX_LOCKS", "{}")):
                log.warning('an enclosing "dmutex lock" holds %r, and locks are not reentrant: '
                            "remove one of the two", self.name)
        session = Session(self._agents, self.name, self._options, timeout, abandoned)
        _started.set((*active, (caller, session)))
        return session

    def _adopt(self, session: Session) -> Lease:
        if session.failure:
            raise session.failure
        lease = Lease(session)
        lease.check()  # The caller may have been paused since the grant.
        self._leases()  # This drops the released leases.
        self._held[lease] = _caller()
        return lease

    def _leases(self) -> dict[Lease, object]:
        """Return the leases that their callers have not released, with those callers."""
        for lease in list(self._held):
            if lease._session.is_ending():
                self._held.pop(lease, None)
        return self._held.copy()

    def _own(self) -> Lease | None:
        caller = _caller()
        return next((lease for lease, c in reversed(self._leases().items()) if c is caller), None)


def _seconds(timeout: float | None) -> float | None:
    if timeout is None or timeout == -1:
        return None
    if not timeout >= 0:
        raise ValueError(f"the timeout is {timeout}: use 0 or more seconds, or None for no limit")
    return timeout


def is_interrupt(error: object) -> bool:
    """Report whether an exception is an interrupt, an exit or a cancellation."""
    return error is not None and not isinstance(error, Exception)


def _report(session: Session, error: object) -> None:
    """Raise the loss of a lease, unless that would hide an interrupt, an exit or a cancellation."""
    if session.loss and not is_interrupt(error) and not isinstance(error, LockNotOwnedError):
        raise LockNotOwnedError(str(session.loss), reason=session.loss.reason)
