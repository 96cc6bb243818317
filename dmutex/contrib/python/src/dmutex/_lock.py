"""The lock object, and its with statements."""

from __future__ import annotations

import contextlib
import contextvars
import dis
import functools
import json
import math
import os
import sys
import weakref
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any, TypeVar, cast

from ._agents import MAX_WAIT, Agents, lock_path
from ._errors import LockError, LockNotOwnedError, LockTimeoutError, UnavailableError
from ._lease import Lease
from ._loop import log
from ._session import CLEANUP_TIME, Session
from ._waiting import current_caller, now

F = TypeVar("F")

MAX_RELEASED = 64  # How many released leases a lock remembers for an __exit__ that may never come.
WAITED = "_dmutex_waited"  # The attribute of an interrupt that sums its waits for releases.

# The sessions that the current context has started.
_started: contextvars.ContextVar[tuple[Session, ...]] = contextvars.ContextVar("dmutex", default=())
# The latest lookup of __exit__ in the current context, until __enter__ takes it.
_next_block: contextvars.ContextVar[_Block | None] = contextvars.ContextVar("dmutex", default=None)


def _active_sessions() -> list[Session]:
    return [s for s in _started.get() if s.settled and not (s.finished.is_set() or s.is_ending())]


class _Block:
    """One lookup of __exit__, and the session that this __exit__ will release."""

    method: Callable[[], object]  # A weak reference to the result of the lookup.

    def __init__(self, lock: Lock | None, frame: FrameType) -> None:
        self.lock = lock  # None means a lookup in the class, which ExitStack may make.
        self.code = frame.f_code  # The function that has made the lookup.
        instruction = dis.opname[frame.f_code.co_code[frame.f_lasti]]
        self.is_statement = instruction == "LOAD_SPECIAL" or instruction.endswith("_WITH")
        self.caller = current_caller()
        own = [s for s in _active_sessions() if s.caller == self.caller]
        self.acquired = [s for s in own if not s.in_block]  # The caller's leases from acquire().
        self.session: Session | None = None


class _Exit:
    """An __exit__ method that knows its lease, whichever thread or task calls it.

    A with statement and an ExitStack both look up __exit__ just before they call __enter__. Each
    lookup returns a new function, to which that call of __enter__ attaches its session.

    KeyboardInterrupt can strike at the first instruction of __exit__, where nothing can catch it. A
    with statement references the function until it ends, so the session ends when it is gone.
    """

    def __init__(self, method: Callable[..., object]) -> None:
        self._method = method

    def __get__(self, lock: Lock | None, owner: object = None) -> Callable[..., object]:
        block = _Block(lock, sys._getframe(1))
        bound = functools.partial(self._method, *([lock] if lock else []), block=block)
        block.method = weakref.ref(bound)
        _next_block.set(block)
        return bound


def _ends_block(method: F) -> F:
    return cast(F, _Exit(cast(Any, method)))


class Lock:
    """A named lock, which Client.lock returns. Use it in "with" or "async with".

    Threads and tasks may share the object, and each acquires a lease of its own. The lock is not
    reentrant: a caller that would wait forever for its own lease gets LockError.
    """

    def __init__(
        self, agents: Agents, name: str, options: dict[str, Any], timeout: float | None,
        max_hold: float,
    ) -> None:
        lock_path(name)
        self.name = name
        self._agents = agents
        self._options = options
        self._max_hold = max_hold
        self._timeout = seconds(timeout)
        self._timeout_note = timeout_note(self._timeout)
        self._agent_wait: float | None = None  # How long a job waits while no agent responds.
        self._held: dict[Session, Lease] = {}
        # The calls of __enter__ that no lookup of __exit__ has preceded, and no __exit__ has ended.
        self._unpaired: list[Session] = []
        self._dropped_unpaired = False  # An __exit__ may belong to a call that is no longer listed.

    def __repr__(self) -> str:
        kind = f" limit={self._options['limit']}" if self._options["limit"] else ""
        kind += " shared" if self._options["shared"] else ""
        leases = list(self._leases().values())
        state = leases[0] if len(leases) == 1 else f"{len(leases)} leases"
        return f"<dmutex.Lock {self.name!r}{kind}, {state if leases else 'not acquired'}>"

    @property
    def lease(self) -> Lease:
        """The lease that this thread or task has acquired. Without one, it raises LockError."""
        if own := self._own():
            return own[-1]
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
        wait = self._timeout if timeout is None else seconds(timeout)
        session = self._prepare(wait, timeout_note(wait)) if blocking else self._prepare(0, "")
        try:
            session.start(session.main)
            session.result()
            return bool(self._adopt(session))
        except LockTimeoutError:
            return False
        except BaseException:
            session.cancel()
            raise

    def release(self) -> None:
        """Release the lease of this thread's or task's latest acquire(), or end its block early.

        It raises LockNotOwnedError if the lease was lost. If the caller is in a block and has
        several leases of this object, it raises LockError, and releases none of them.
        """
        session = self.lease._session
        if session.in_block and len(self._own()) > 1:
            raise self._ambiguity()
        if _end(session, None):
            session.finished.wait()
            _report(session, None)

    def owned(self) -> bool:
        """Report whether this thread or task holds the lock through this object."""
        own = self._own()
        return bool(own) and not own[-1].lost.is_set()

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
        session, block = self._prepare_block(sys._getframe(1))
        try:
            session.start(session.main)
            session.result()
            return self._enter(session, block)
        except BaseException:
            session.cancel()
            raise

    async def __aenter__(self) -> Lease:
        session, block = self._prepare_block(sys._getframe(1))
        session.is_ordered = True
        try:
            session.start(session.main)
            await session.result_async()
            return self._enter(session, block)
        except BaseException:
            session.cancel()
            raise

    @_ends_block
    def __exit__(self, kind: object, error: object, traceback: object, block: Any = None) -> None:
        session = self._session_of(block)
        if session and _end(session, error):
            with _count_wait(error):
                session.finished.wait()
            _report(session, error)

    @_ends_block
    async def __aexit__(
        self, kind: object, error: object, traceback: object, block: Any = None
    ) -> None:
        session = self._session_of(block)
        if session and _end(session, error):
            with _count_wait(error):
                await session.finished.wait_async()
            _report(session, error)

    def _prepare_block(self, caller: FrameType) -> tuple[Session, _Block | None]:
        """Return a new session, and the lookup of __exit__ that the calling function has made."""
        block = _next_block.get()
        _next_block.set(None)
        session = self._prepare(self._timeout, self._timeout_note)
        session.in_block = True
        if not (block and block.lock in (None, self) and block.method()):
            return session, None
        # An ExitStack always makes the lookup, but may leave it to other functions.
        if block.code is not caller.f_code and caller.f_globals is not vars(contextlib):
            return session, None
        if block.is_statement:  # A program may drop an ExitStack to keep its locks.
            method = block.method
            session.abandoned = lambda: method() is None
        return session, block

    def _enter(self, session: Session, block: _Block | None) -> Lease:
        lease = self._adopt(session)
        if block:
            block.session = session
        else:
            self._unpaired.append(session)
            self._trim_unpaired()
        return lease

    def _trim_unpaired(self) -> None:
        released = [s for s in self._unpaired.copy() if s.is_ending()]
        for session in released[:-MAX_RELEASED]:
            self._dropped_unpaired = True
            with contextlib.suppress(ValueError):  # Another thread may have removed it.
                self._unpaired.remove(session)

    def _session_of(self, block: _Block) -> Session | None:
        """Return the session that a call of __exit__ ends, even if it was released early."""
        if block.session:
            return block.session
        # A wrapper has called __enter__ itself, or ExitStack.push has followed acquire.
        unpaired = self._unpaired.copy()
        own = [s for s in unpaired if s.caller == block.caller]
        own += [s for s in block.acquired if s.options is self._options]
        if not own and len(unpaired) + self._dropped_unpaired > 1:
            raise self._ambiguity()
        session = max(own or unpaired, key=lambda s: s.began, default=None)
        if session:
            with contextlib.suppress(ValueError):  # It stems from acquire(), or was just trimmed.
                self._unpaired.remove(session)
        return session

    def _ambiguity(self) -> LockError:
        return LockError(f"cannot determine which lease of {self.name!r} to release: "
                         "use a separate lock object for each lease")

    def _prepare(self, timeout: float, note: str) -> Session:
        if sys.is_finalizing():
            raise LockError(f"cannot acquire {self.name!r} while the interpreter is exiting")
        caller = current_caller()
        active = _active_sessions()
        endless = timeout > MAX_WAIT
        for other in active:
            same = (other.agents, other.lock_name) == (self._agents, self.name)
            slots = other.options["limit"] and self._options["limit"]
            if same and other.caller == caller and endless and not slots:
                raise LockError(f"this thread or task has already acquired {self.name!r}, "
                                "and locks are not reentrant: release it first")
        with contextlib.suppress(ValueError, TypeError):
            if self.name in json.loads(os.environ.get("DMUTEX_LOCKS", "{}")):
                log.warning('an enclosing "dmutex lock" holds %r, and locks are not reentrant: '
                            "remove one of the two", self.name)
        session = Session(self._agents, self.name, self._options, timeout, self._agent_wait, note)
        session.max_hold = self._max_hold
        _started.set((*active, session))
        return session

    def _adopt(self, session: Session) -> Lease:
        lease = Lease(session)
        lease.check()  # The caller may have been paused since the grant.
        self._leases()  # This drops the released leases.
        self._held[session] = lease
        return lease

    def _leases(self) -> dict[Session, Lease]:
        """Return the leases that their callers have not released."""
        for session in list(self._held):
            if session.is_ending():
                self._held.pop(session, None)
        return self._held.copy()

    def _own(self) -> list[Lease]:
        caller = current_caller()
        return [lease for session, lease in self._leases().items() if session.caller == caller]


def seconds(timeout: float | None) -> float:
    """Validate a timeout, and return it. The result is infinite if there is no limit."""
    if timeout is None or timeout == -1:
        return math.inf
    if not timeout >= 0:
        raise ValueError(f"the timeout is {timeout}: use 0 or more seconds, or None for no limit")
    return timeout


def timeout_note(timeout: float) -> str:
    """Return the end of the message of an error that a timeout has caused."""
    return "" if math.isinf(timeout) else f" (timeout={timeout:g} s)"


def _end(session: Session, error: object) -> bool:
    """Begin the release, and report whether the caller should wait for it.

    All blocks that one interrupt ends share one time limit. After it, their releases continue in
    the background, and the exit of the interpreter waits for them together.
    """
    session.interrupted = is_interrupt(error)
    session.cancel()
    return session.loop.can_wait() and getattr(error, WAITED, 0) < CLEANUP_TIME


@contextlib.contextmanager
def _count_wait(error: object) -> Iterator[None]:
    began = now()
    yield
    if is_interrupt(error):
        vars(error)[WAITED] = getattr(error, WAITED, 0) + now() - began


def is_interrupt(error: object) -> bool:
    """Report whether an exception is an interrupt, an exit or a cancellation."""
    return error is not None and not isinstance(error, Exception)


def _report(session: Session, error: object) -> None:
    """Raise the loss of a lease, unless that would hide an interrupt, an exit or a cancellation."""
    if session.loss and not is_interrupt(error) and not isinstance(error, LockNotOwnedError):
        raise LockNotOwnedError(str(session.loss), reason=session.loss.reason)
