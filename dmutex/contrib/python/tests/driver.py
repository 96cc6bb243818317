"""Drives the client for the suite in cmd/tests/conformance, which describes the commands."""

import signal
import sys

import dmutex

signal.signal(signal.SIGINT, signal.default_int_handler)  # A background job inherits SIG_IGN.
ttl = None
lock = dmutex.lock(sys.argv[1])


def perform(command: str, argument: str) -> str:
    global lock, ttl
    if command == "lock":
        return "ok" if lock.acquire(timeout=float(argument)) else "busy"
    if command == "await":
        lock.lease.lost.wait()
        return "lost"
    if command == "ttl":
        ttl = float(argument)
        lock = dmutex.lock(sys.argv[1], ttl=ttl)
    elif command == "job":
        dmutex.once(sys.argv[1], "ever", id, ttl=ttl)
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
