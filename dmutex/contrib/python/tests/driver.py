"""Drives the client for the suite in cmd/tests/conformance, which describes the commands."""

import contextlib
import ctypes
import signal
import sys
import threading

import dmutex

signal.signal(signal.SIGINT, signal.default_int_handler)  # A background job inherits SIG_IGN.
ttl = None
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


def perform(command: str, argument: str) -> str:
    global lock, ttl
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
    elif command == "job":
        with contextlib.suppress(ZeroDivisionError):
            job = (lambda _: 1 / 0) if argument == "failed" else id
            return "ok" if dmutex.once(sys.argv[1], "ever", job, ttl=ttl) else "skipped"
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
