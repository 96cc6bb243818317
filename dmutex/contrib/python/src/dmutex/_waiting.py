"""How a thread, a greenlet or a coroutine waits for the background thread, using no CPU."""

from __future__ import annotations

import _socket
import asyncio
import collections
import contextlib
import functools
import importlib
import math
import os
import socket
import sys
import threading
import time
import weakref
from collections.abc import Callable
from datetime import datetime
from typing import Any

# Only on Windows does a wait for a native lock delay KeyboardInterrupt.
LONGEST_BLOCK = 0.2 if sys.platform == "win32" else 86400.0

CLOCK_BOOTTIME = 7  # Its number on Linux. Some builds of Python lack the constant.

Caller = Callable[[], object]  # A weak reference, so that a lease keeps no abandoned task alive.
Gate = tuple[Callable[[], object], Callable[[float], object]]


def unpatched(module: str, name: str) -> Any:
    """Return a function of the standard library as it was before gevent or eventlet replaced it."""
    gevent = sys.modules.get("gevent.monkey")
    if gevent and gevent.is_object_patched(module, name):
        return gevent.get_original(module, name)
    eventlet = sys.modules.get("eventlet.patcher")
    load = eventlet.original if eventlet else importlib.import_module
    return getattr(load(module), name, None)


native_lock = unpatched("_thread", "allocate_lock")


def now() -> float:
    """Read a monotonic clock that continues while the machine sleeps."""
    if sys.platform == "linux":
        return time.clock_gettime(CLOCK_BOOTTIME)
    elif sys.platform == "darwin" and hasattr(time, "CLOCK_MONOTONIC"):
        return time.clock_gettime(time.CLOCK_MONOTONIC)
    else:
        return time.monotonic()


def wall_clock() -> str:
    return datetime.now().astimezone().isoformat()


def current_thread() -> Caller:
    """Return the current greenlet, or else the current thread."""
    greenlet = sys.modules.get("greenlet")
    if greenlet and greenlet.getcurrent().parent is not None:
        return weakref.ref(greenlet.getcurrent())
    return weakref.ref(threading.current_thread())


def current_caller() -> Caller:
    """Return the current asyncio task, or else the result of current_thread."""
    with contextlib.suppress(RuntimeError):
        if task := asyncio.current_task():
            return weakref.ref(task)
    return current_thread()


class Mailbox:
    """Passes calls to a thread that waits for sockets. It has no mutex, so posting never blocks."""

    def __init__(self) -> None:
        self.calls: collections.deque[Callable[[], object]] = collections.deque()
        pair: Any = getattr(_socket, "socketpair", socket.socketpair)()
        self.reader: _socket.socket = pair[0]
        self.writer: _socket.socket = pair[1]
        self.reader.setblocking(False)
        self.writer.setblocking(False)

    def post(self, call: Callable[[], object]) -> None:
        self.calls.append(call)
        with contextlib.suppress(BlockingIOError):  # A full buffer wakes the reader too.
            self.writer.send(b".")

    def deliver(self) -> None:
        with contextlib.suppress(OSError):
            self.reader.recv(1 << 16)
        for _ in range(len(self.calls)):
            self.calls.popleft()()


def native_gate() -> Gate:
    """Return a function that any thread may call, and one that waits for that call or a timeout."""
    lock = native_lock()
    lock.acquire()
    return lock.release, lambda seconds: lock.acquire(True, seconds)


def cooperative_gate() -> Gate:
    """Like native_gate, but a wait lets the other greenlets of this thread run."""
    if local := sys.modules.get("gevent._hub_local"):
        hub = local.get_hub_if_exists()
        if hub is not None and hub is not sys.modules["greenlet"].getcurrent():
            event = importlib.import_module("gevent.event").Event()
            return lambda: hub.loop.run_callback_threadsafe(event.set), event.wait
    if hubs := sys.modules.get("eventlet.hubs"):
        hub = getattr(hubs._threadlocal, "hub", None)
        if hub is not None and hub.greenlet is not sys.modules["greenlet"].getcurrent():
            mailbox = _eventlet_mailbox(hub, os.getpid())
            semaphore = sys.modules["eventlet"].Semaphore(0)
            return lambda: mailbox.post(semaphore.release), lambda s: semaphore.acquire(timeout=s)
    return native_gate()


@functools.lru_cache(maxsize=None)
def _eventlet_mailbox(hub: object, pid: int) -> Mailbox:
    """Return a mailbox for the hub of this thread, because eventlet has no thread-safe call."""
    mailbox = Mailbox()

    def serve() -> None:
        while os.getpid() == pid:
            mailbox.deliver()
            sys.modules["eventlet.hubs"].trampoline(mailbox.reader.fileno(), read=True)

    sys.modules["eventlet"].spawn_n(serve)
    return mailbox


class Event(threading.Event):
    """An event for all kinds of callers. Setting it never blocks, and no interrupt corrupts it."""

    def __init__(self) -> None:
        super().__init__()
        self._flag = False
        self._wakers: list[Callable[[], object]] = []

    def is_set(self) -> bool:
        return self._flag

    def clear(self) -> None:
        self._flag = False

    def set(self) -> None:
        self._flag = True
        for wake in self._wakers.copy():
            with contextlib.suppress(Exception):  # The gate is open, or its event loop is closed.
                wake()

    def wait(self, timeout: float | None = None) -> bool:
        return self.wait_at(cooperative_gate, math.inf if timeout is None else timeout)

    def wait_at(self, gate: Callable[[], Gate], timeout: float) -> bool:
        end = now() + timeout
        while not self._flag and (left := end - now()) > 0:
            wake, block = gate()
            self._wakers.append(wake)
            try:
                if not self._flag:
                    block(min(left, LONGEST_BLOCK))
            finally:
                self._wakers.remove(wake)
        return self._flag

    async def wait_async(self) -> None:
        opened = asyncio.Event()
        wake = functools.partial(asyncio.get_running_loop().call_soon_threadsafe, opened.set)
        self._wakers.append(wake)
        try:
            if not self._flag:
                await opened.wait()
        finally:
            self._wakers.remove(wake)


def sleep(seconds: float) -> None:
    """Sleep, and let other greenlets run even if the module time is not patched."""
    Event().wait(seconds)
