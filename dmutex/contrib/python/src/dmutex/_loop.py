"""The background thread, which makes all calls to agents.

It is a native thread that runs coroutines on non-blocking sockets, so no agent delays another. It
cannot use asyncio, whose sockets, selectors and threads gevent and eventlet replace. It calls no
code of the program, not even a log handler, although the garbage collector may run a finalizer in
it. The thread ends when it has nothing to do.
"""

from __future__ import annotations

import _socket
import collections
import contextlib
import heapq
import itertools
import logging
import math
import os
import signal
import sys
from collections.abc import Awaitable, Callable, Coroutine, Generator
from typing import Any, NamedTuple, TypeVar, cast

from ._errors import LockError
from ._waiting import Event, Mailbox, native_lock, now, unpatched

T = TypeVar("T")
log = logging.getLogger("dmutex")

STEP = 0.05  # The shortest pause between two attempts, and the precision of a task's clock.
BATCH = 8  # How many other tasks may run before the urgent ones run again.
RESUME_TIME = 1.0  # How long an agent may still respond after a pause, which may have stopped it too.
START_TIME = 5.0  # How long to wait for a new thread to run.
READ, WRITE = 1, 4  # POLLIN and POLLOUT.

_start_new_thread = unpatched("_thread", "start_new_thread")
_thread_id = unpatched("_thread", "get_ident")
_poll = unpatched("select", "poll")
_select = unpatched("select", "select")
_SIGNALS = signal.valid_signals()


def never() -> bool:
    return False


def _start_thread(function: Callable[[], object]) -> None:
    """Start a native thread, and wait until it runs, as threading.Thread.start does.

    A thread that first runs after the interpreter has shut down can crash the process.
    """
    started = native_lock()
    started.acquire()

    def bootstrap() -> None:
        started.release()
        function()

    _start_new_thread(bootstrap, ())
    started.acquire(True, START_TIME)


class Task:
    """A coroutine in the background thread, and the result for which one caller waits.

    Other threads may call start, cancel, result and result_async.
    """

    def __init__(self) -> None:
        self.loop = Loop.current()
        self.canceled = False
        self.urgent = False  # The task keeps a lease, so a crowd of waiters must not delay it.
        # The clock counts only the time that an agent has had to respond, so a pause of the
        # interpreter never looks like a failure of the agent. Only now() shows a lease's validity.
        self.clock = 0.0
        self.settled = False
        self._value: Any = None
        self._error: Exception | None = None
        self._warnings: collections.deque[str] = collections.deque(maxlen=8)
        self._news = Event()

    def start(self, main: Callable[[], Coroutine[Any, Any, None]]) -> None:
        if not self.loop.can_wait():
            raise LockError("cannot call an agent from a finalizer, or after the interpreter has "
                            "begun to shut down: make the call earlier")
        self.loop.post(lambda: self.loop.add(self, main()))

    def cancel(self) -> None:
        self.canceled = True
        self.loop.post(self.wake)

    def result(self) -> Any:
        while not self._poll_news():
            self._news.wait()
        return self._value

    async def result_async(self) -> Any:
        while not self._poll_news():
            await self._news.wait_async()
        return self._value

    def _poll_news(self) -> bool:
        """Log the warnings, raise the error, and report whether the result is known."""
        self._news.clear()
        settled = self.settled
        while self._warnings:
            log.warning("%s", self._warnings.popleft())
        if settled and self._error:
            raise self._error
        return settled

    def settle(self, value: object = None, error: Exception | None = None) -> None:
        self._value = value
        self._error = error
        self.settled = True
        self._news.set()

    def abort(self, error: LockError) -> None:
        """Notify the caller that the coroutine will never continue."""
        if not self.settled:
            self.settle(error=error)

    def warn(self, message: str) -> None:
        self._warnings.append(message)
        self._news.set()

    def is_ending(self) -> bool:
        return self.canceled

    def wake(self) -> None:
        """Make the task check its limit."""
        self.loop.resume(self, False)

    def after(
        self, seconds: float, cancel: Callable[[], bool] = never, step: float = math.inf
    ) -> Limit:
        return Limit(self, self.clock + seconds, cancel, step)

    async def pause(self, seconds: float) -> None:
        """Sleep, and raise LockError if the caller gives up."""
        await self.after(seconds, self.is_ending).sleep()
        self.raise_if_canceled()

    def raise_if_canceled(self) -> None:
        if self.is_ending():
            raise LockError("the call was canceled")


def run(function: Callable[[Task], Awaitable[T]]) -> T:
    """Run a coroutine in the background thread, and wait for it. An interrupt cancels it."""
    task = Task()

    async def main() -> None:
        try:
            task.settle(await function(task))
        except Exception as error:
            task.settle(error=error)

    try:
        task.start(main)
        return cast(T, task.result())
    except BaseException:
        if not task.settled:
            task.cancel()
        raise


class Limit:
    """Ends a wait at a reading of a task's clock, or when cancel() is true.

    The task calls cancel when it is woken, and after each step. A pause of the interpreter during
    the wait advances the clock by little more than one step. If a pause ends a wait for a socket, the
    limit is extended once. That does not apply to urgent tasks, which need a new call after a pause.
    """

    def __init__(self, task: Task, end: float, cancel: Callable[[], bool], step: float) -> None:
        self.task = task
        self._end = end
        self._cancel = cancel
        self._step = step
        self._is_extended = False

    def is_over(self) -> bool:
        return self.task.clock >= self._end or self._cancel()

    def in_steps(self, step: float) -> Limit:
        return Limit(self.task, self._end, self._cancel, min(step, self._step))

    async def sleep(self, fd: int = -1, events: int = READ) -> bool:
        """Wait until the limit is over or a socket is ready, and report whether it is ready."""
        while not self.is_over():
            lag = now() - self.task.clock
            is_ready = await _Wait(min(self._end - self.task.clock, self._step), fd, events)
            if fd >= 0 and now() - self.task.clock > lag + 2 * STEP:
                self._note_pause()
            if is_ready:
                return True
        return False

    def _note_pause(self) -> None:
        if self.task.clock >= self._end and not (self.task.urgent or self._is_extended):
            self._end = self.task.clock + RESUME_TIME
            self._is_extended = True

    async def offload(self, function: Callable[[], T]) -> T:
        """Call a function that may block in another thread. Concurrent tasks share one call."""
        task = self.task
        call = task.loop.offloaded.get(function) or _Offloaded(task.loop, function)
        call.tasks.add(task)
        await Limit(task, self._end, lambda: call.done or self._cancel(), self._step).sleep()
        call.tasks.remove(task)
        if call.error or not call.done:
            raise call.error or TimeoutError()
        return cast(T, call.value)


class _Wait(NamedTuple):
    """A task's request to be suspended. Its result is whether the socket is ready."""

    seconds: float
    fd: int
    events: int

    def __await__(self) -> Generator[_Wait, Any, Any]:
        return (yield self)


class _Offloaded:
    """A call in a thread of its own."""

    def __init__(self, loop: Loop, function: Callable[[], object]) -> None:
        self.tasks: set[Task] = set()
        self.done = False
        self.value: object = None
        self.error: Exception | None = None

        def call() -> None:
            try:
                self.value = function()
            except Exception as error:
                self.error = error
            loop.post(finish)

        def finish() -> None:
            self.done = True
            del loop.offloaded[function]
            for task in self.tasks:
                task.wake()

        _start_thread(call)
        loop.offloaded[function] = self


class _Selector:
    """Replaces select.poll on Windows."""

    def __init__(self) -> None:
        self._events: dict[int, int] = {}
        self.register = self._events.__setitem__
        self.unregister = self._events.pop

    def poll(self, milliseconds: float) -> list[tuple[int, int]]:
        readers = [fd for fd, events in self._events.items() if events == READ]
        writers = [fd for fd, events in self._events.items() if events == WRITE]
        ready = _select(readers, writers, writers, milliseconds / 1000)
        return [(fd, 0) for fd in set(itertools.chain(*ready))]


class Loop:
    """The tasks of one process. Other threads may call post and can_wait."""

    _by_pid: dict[int, Loop] = {}  # A server such as uWSGI forks without notifying the interpreter.

    def __init__(self) -> None:
        self.pid = os.getpid()
        self.tasks: dict[Task, Coroutine[Any, Any, None]] = {}
        self.offloaded: dict[object, _Offloaded] = {}
        self.sentinels: dict[object, Task] = {}  # For each agent, the waiter that watches it.
        self.admissions: dict[object, Any] = {}  # The Admission of each agent.
        self.batches: dict[object, Any] = {}  # The Batches of each agent, TTL and API token.
        self.lines: dict[object, Any] = {}  # For each lock, the calls that must keep their order.
        self.pool: Any = None  # The task that keeps the idle connections, if there are any.
        self.exiting: object = None  # The thread that runs the exit handlers, if others still run.
        self._mailbox = Mailbox()
        self.sockets: set[_socket.socket] = {self._mailbox.reader, self._mailbox.writer}
        self._selector = (_poll or _Selector)()
        self._selector.register(self._mailbox.reader.fileno(), READ)
        self._running = native_lock()
        self._thread: int | None = None
        self._clock = 0.0
        self._read_at = now()
        self._order = itertools.count()
        self._timers: list[tuple[float, int, Task]] = []
        # For each suspended task: the start of its wait, the number of its timer, and its socket.
        self._blocked: dict[Task, tuple[float, int, int]] = {}
        self._owners: dict[int, Task] = {}  # The task that waits for each socket.
        self._urgent: collections.deque[tuple[Task, bool | None]] = collections.deque()
        self._ready: collections.deque[tuple[Task, bool | None]] = collections.deque()

    @classmethod
    def existing(cls) -> Loop | None:
        return cls._by_pid.get(os.getpid())

    @classmethod
    def current(cls) -> Loop:
        return cls.existing() or cls._by_pid.setdefault(os.getpid(), cls())

    @classmethod
    def forget_parent(cls) -> None:
        """Close the inherited sockets, which would hide the parent's death from its agents."""
        while cls._by_pid:
            for sock in cls._by_pid.popitem()[1].sockets.copy():
                with contextlib.suppress(OSError):
                    sock.close()

    def can_wait(self) -> bool:
        """Report whether tasks run while the caller waits. A finalizer can run in any thread."""
        return self.pid == os.getpid() and self._thread != _thread_id() and not sys.is_finalizing()

    def post(self, call: Callable[[], object]) -> None:
        if self.pid == os.getpid() and not sys.is_finalizing():
            self._mailbox.post(call)
            if not self._running.locked():
                _start_thread(self._serve)

    def add(self, task: Task, coroutine: Coroutine[Any, Any, None]) -> None:
        self.tasks[task] = coroutine
        (self._urgent if task.urgent else self._ready).append((task, None))

    def resume(self, task: Task, socket_is_ready: bool) -> None:
        if task in self._blocked:
            since, _, fd = self._blocked.pop(task)
            if self._owners.pop(fd, None):
                self._selector.unregister(fd)
            task.clock += self._clock - since
            (self._urgent if task.urgent else self._ready).append((task, socket_is_ready))

    def _serve(self) -> None:
        if sys.platform != "win32":  # Only a signal to the main thread interrupts its wait.
            signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
        while self._mailbox.calls and self._running.acquire(False):
            self._thread = _thread_id()
            try:
                self._run_tasks()
            except Exception as error:  # For example, poll fails above the limit of open files.
                self._abort_tasks(error)
            self._timers.clear()
            self._thread = None
            self._running.release()

    def _run_tasks(self) -> None:
        self._mailbox.deliver()
        while self.tasks:
            self._collect()
            others = min(len(self._ready), max(BATCH, len(self._urgent)))
            while self._urgent:
                self._advance(*self._urgent.popleft())
            for _ in range(others):
                self._advance(*self._ready.popleft())

    def _abort_tasks(self, cause: Exception) -> None:
        """End all tasks, because a holder would otherwise never learn that renewals have ended."""
        while self.tasks:
            task, coroutine = self.tasks.popitem()
            with contextlib.suppress(Exception):
                self.resume(task, False)
                coroutine.close()
            task.abort(LockError(f"the background thread of dmutex has failed: {cause!r}"))
        self.batches.clear()
        self.lines.clear()
        self._urgent.clear()
        self._ready.clear()

    def _advance(self, task: Task, socket_is_ready: bool | None) -> None:
        try:
            seconds, fd, events = self.tasks[task].send(socket_is_ready)
        except StopIteration:
            del self.tasks[task]
            return
        timer = next(self._order)
        self._blocked[task] = (self._clock, timer, fd)
        heapq.heappush(self._timers, (self._clock + min(seconds, 3600), timer, task))
        if fd >= 0:
            self._owners[fd] = task
            self._selector.register(fd, events)

    def _collect(self) -> None:
        """Wait until a task can continue, and queue all those that can."""
        self._tick(0)
        busy = self._urgent or self._ready or self._mailbox.calls
        timeout = 0 if busy else max(0, self._next_timer() - self._clock)
        ready = self._selector.poll(math.ceil(timeout * 1000))
        self._tick(timeout)
        for fd, _ in ready:
            if fd in self._owners:
                self.resume(self._owners[fd], True)
        if self._mailbox.calls or any(fd == self._mailbox.reader.fileno() for fd, _ in ready):
            self._mailbox.deliver()
        while self._next_timer() <= self._clock:
            self._timers[0][2].wake()

    def _tick(self, expected: float) -> None:
        reading = now()
        self._clock += min(reading - self._read_at, expected + 2 * STEP)
        self._read_at = reading

    def _next_timer(self) -> float:
        if len(self._timers) > 2 * len(self._blocked):  # Obsolete timers keep tasks in memory.
            self._timers = sorted(filter(self._is_pending, self._timers))
        while self._timers and not self._is_pending(self._timers[0]):
            heapq.heappop(self._timers)
        return self._timers[0][0] if self._timers else math.inf

    def _is_pending(self, entry: tuple[float, int, Task]) -> bool:
        _, timer, task = entry
        return task in self._blocked and self._blocked[task][1] == timer


if sys.platform != "win32":
    os.register_at_fork(after_in_child=Loop.forget_parent)
