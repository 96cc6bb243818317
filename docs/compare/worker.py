"""The worker of the column Python. callers_linux.go describes its protocol."""

import contextlib
import secrets
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import dmutex

PATIENCE = 10.0  # How long a waiter or a watch may need to notice a change.

*addresses, feature, size_text, seconds = sys.argv[1:]
size = int(size_text)
clients = [dmutex.Client(address) for address in addresses[:2]]
shared = secrets.token_hex(8)


def operate(caller: int) -> None:
    if feature == "job":
        clients[0].once(secrets.token_hex(8), "daily UTC", id)
    elif feature == "update":
        with clients[0].lock(f"{shared}/{caller}") as lease:
            lease.set(lease.get()[:199].ljust(199) + b"1")
    elif feature == "free":
        with clients[0].lock(secrets.token_hex(8)):
            pass
    else:
        with clients[caller % 2].lock(shared):
            pass


def repeat(caller: int) -> int:
    end = time.monotonic() + float(seconds)
    count = 0
    while time.monotonic() < end:
        operate(caller)
        count += 1
    return count


def work() -> None:
    with ThreadPoolExecutor(size) as pool:
        list(pool.map(operate, range(size)))
        print("ready", flush=True)
        sys.stdin.readline()
        print(sum(pool.map(repeat, range(size))), 0, flush=True)
    sys.stdin.read()


def block(number: int, done: threading.Event) -> None:
    """Wait for the lock, or until a watch has seen a holder."""
    if feature == "wait":
        with clients[0].lock(f"{shared}/0"):
            pass
    else:
        next(holders for holders in clients[0].watch(f"{shared}/{number}") if holders)
    done.set()


def idle() -> None:
    """Leaving the with statement of a lost lease raises an error."""
    blocked = [threading.Event() for _ in range(0 if feature == "hold" else size)]
    with contextlib.ExitStack() as leases:
        for number in range({"hold": size, "wait": 1, "watch": 0}[feature]):
            leases.enter_context(clients[0].lock(f"{shared}/{number}"))
        for number, done in enumerate(blocked):
            threading.Thread(target=block, args=[number, done], daemon=True).start()
            time.sleep(0.003)
        print("ready", flush=True)
        sys.stdin.read()
        if any(done.is_set() for done in blocked):
            sys.exit("a waiter or a watch has ended too early")
    for number, done in enumerate(blocked):
        with contextlib.ExitStack() as leases:
            if feature == "watch":
                leases.enter_context(clients[0].lock(f"{shared}/{number}"))
            if not done.wait(PATIENCE):
                sys.exit("a waiter or a watch has not noticed a change")


if feature in ("hold", "wait", "watch"):
    idle()
else:
    work()
