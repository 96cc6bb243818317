"""Clocks and waiting."""

from __future__ import annotations

import asyncio
import contextlib
import sys
import threading
import time
from collections.abc import Callable

# Each wait consists of steps of this length, between which a thread reads the clocks.
STEP = 0.05


def now() -> float:
    """Read a monotonic clock that continues while the machine sleeps."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    elif sys.platform == "darwin" and hasattr(time, "CLOCK_MONOTONIC"):
        return time.clock_gettime(time.CLOCK_MONOTONIC)
    else:
        return time.monotonic()


def never() -> bool:
    return False


class Stopwatch:
    """A clock that omits the pauses of its thread, which must read it after each STEP.

    It measures how long an agent has had to respond. A pause of the interpreter therefore never
    looks like a failure of the agent. Only now() can show that a lease is valid.
    """

    def __init__(self) -> None:
        self._last = now()
        self._total = 0.0

    def read(self) -> float:
        reading = now()
        self._total += min(reading - self._last, 3 * STEP)
        self._last = reading
        return self._total

    def after(self, seconds: float, cancel: Callable[[], bool] = never) -> Callable[[], bool]:
        """Return a function that reports whether the time has passed or cancel() is true."""
        end = self.read() + seconds
        return lambda: self.read() >= end or cancel()


class Latch:
    """An event for threads and tasks. KeyboardInterrupt cannot corrupt it, unlike an Event."""

    def __init__(self) -> None:
        self.is_open = False
        self._gate = threading.Lock()
        self._gate.acquire()
        self._wakers: list[Callable[[], object]] = [self._gate.release]

    def open(self) -> None:
        self.is_open = True
        for wake in self._wakers:
            with contextlib.suppress(RuntimeError):  # The gate is open, or a loop is closed.
                wake()

    def step(self) -> bool:
        """Wait for one STEP at most, and report whether the latch is open."""
        return self.is_open or self._gate.acquire(timeout=STEP) or self.is_open

    def wait(self) -> None:
        # No other thread runs while the interpreter is finalizing.
        while not self.step() and not sys.is_finalizing():
            pass

    async def wait_async(self) -> None:
        loop = asyncio.get_running_loop()
        opened = asyncio.Event()
        self._wakers.append(lambda: loop.call_soon_threadsafe(opened.set))
        if not self.is_open:
            await opened.wait()
