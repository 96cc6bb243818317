"""Drives the client for the suite in cmd/tests/conformance, which describes the commands."""

import asyncio
import contextlib
import ctypes
import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

import dmutex

signal.signal(signal.SIGINT, signal.default_int_handler)  # A background job inherits SIG_IGN.
ttl = max_hold = None
period = "ever"
lock = dmutex.lock(sys.argv[1])
others: list[dmutex.Lease] = []


def while_busy(command: str) -> str:
    done: list[bool] = []

    def keep_the_gil() -> None:
        while not done:
            ctypes.PyDLL(None).usleep(400_000)

    threading.Thread(target=keep_the_gil).start()
    try:
        return perform(command, "")
    finally:
        done.append(True)


async def call_in_order() -> str:
    seen = []

    async def call(i: int, shared: bool) -> None:
        async with dmutex.lock(sys.argv[1], shared=shared):
            seen.append(i)

    await asyncio.gather(*(call(i, i == 2) for i in range(4)))
    return "ok" if seen == [0, 1, 2, 3] else f"error: the order is {seen}"


def touch_after(event: threading.Event, path: str) -> None:
    event.wait()
    Path(path).touch()


def waits(lease: dmutex.Lease) -> None:
    print("started", flush=True)
    lease.step_down.wait()


def sleeps(_: dmutex.Lease) -> None:
    print("started", flush=True)
    time.sleep(3)


def run_job(result: str) -> str:
    jobs: dict[str, Callable[[dmutex.Lease], object]] = {"failed": lambda _: 1 / 0, "waits": waits, "sleeps": sleeps}
    job = jobs.get(result, id)
    with contextlib.suppress(ZeroDivisionError):
        if not dmutex.once(sys.argv[1], period, job, ttl=ttl, max_hold=max_hold, retry_delay=0):
            return "skipped"
    return "ok"


def perform(command: str, argument: str) -> str:
    global lock, ttl, max_hold, period
    if command == "order":
        return asyncio.run(call_in_order())
    if command == "job":
        return run_job(argument)
    if command == "lock":
        return "ok" if lock.acquire(timeout=float(argument)) else "busy"
    if command == "busy":
        return while_busy(argument)
    if command == "leading":
        return "lost" if lock.lease.step_down.is_set() else "ok"
    if command == "await":
        lock.lease.lost.wait()
        lock.lease.step_down.wait()
        return "lost"
    if command == "ttl":
        ttl = float(argument)
        lock = dmutex.lock(sys.argv[1], ttl=ttl)
    elif command == "max-hold":
        max_hold = float(argument)
    elif command == "period":
        period = argument
    elif command == "chdir":
        os.chdir("/")
    elif command == "block":
        time.sleep(float(argument))
    elif command == "try":
        with dmutex.lock(argument, timeout=0):
            pass
    elif command == "peek":
        dmutex.peek(sys.argv[1])
    elif command == "listen":
        threading.Thread(target=touch_after, args=(lock.lease.step_down, argument), daemon=True).start()
    elif command == "lead":
        terms = [False, True]
        dmutex.lead(sys.argv[1], lambda lease: waits(lease) if terms.pop() else None)
    elif command == "others":
        others.extend(dmutex.lock(str(n + 1)).__enter__() for n in range(int(argument)))
    elif command == "check-others":
        for lease in others:
            lease.check()
    elif command == "step-down":
        lock.lease.step_down.wait()
        lock.lease.check()
    elif command == "check":
        lock.lease.check()
    elif command == "set":
        lock.lease.set(argument)
    else:
        lock.release()
    return "ok"


for line in sys.stdin:
    verb, _, rest = line.strip().partition(" ")
    try:
        print(perform(verb, rest), flush=True)
    except dmutex.LockNotOwnedError:
        print("lost", flush=True)
    except dmutex.LockError as error:
        print("error:", error, flush=True)
    except KeyboardInterrupt:
        print("canceled", flush=True)
