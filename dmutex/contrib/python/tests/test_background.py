"""Renewals do not share the fate of the work, and waiters cost nothing."""

import asyncio
import logging
import signal
import socket
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import free_address, is_free

import dmutex

linux = pytest.mark.skipif(sys.platform != "linux", reason="the test counts threads in /proc")

GEVENT = "from gevent import monkey, sleep, spawn; monkey.patch_all()"
EVENTLET = "from eventlet import monkey_patch, sleep, spawn; monkey_patch()"
PATCHES = {
    "gevent first": GEVENT,
    "gevent later": f"import dmutex; dmutex.peek('x'); {GEVENT}",
    "gevent unpatched": "from gevent import sleep, spawn",
    "gevent forked": f"{GEVENT}\nimport dmutex, os; sleep(); parent = dmutex.lock('parent', shared=True)\n"
                     "parent.acquire()\nif child := os.fork(): raise SystemExit(os.waitpid(child, 0)[1] > 0)",
    "eventlet first": EVENTLET,
    "eventlet later": f"import dmutex; dmutex.peek('x'); {EVENTLET}",
}


@linux
@pytest.mark.parametrize("patch", PATCHES)
def test_greenlets(name, python, patch, api, monkeypatch):
    pytest.importorskip(patch.split()[0])
    monkeypatch.setenv("DMUTEX_API", api.replace("127.0.0.1", "localhost"))
    process = python("""
        import ctypes
        lock = dmutex.lock(name, ttl=1, timeout=20)
        def increment():
            with lock as lease:
                assert lock.lease is lease
                count = int(lease.get() or 0)
                sleep(0.001)
                lease.set(str(count + 1))
        with lock as lease:
            for _ in range(30):
                spawn(increment)
            sleep(0.2)  # This returns only if the waiters leave the hub running.
            ctypes.CDLL(None).usleep(1_500_000)  # This blocks all greenlets, but releases the GIL.
            lease.check()
            print(len(os.listdir("/proc/self/task")), "threads")
            spawn(lease.step_down.set)
            assert lease.step_down.wait(5)
        while dmutex.peek(name) != b"30":
            sleep(0.05)
    """, first=PATCHES[patch])
    assert process.communicate(timeout=30)[0] == "2 threads\n"
    assert process.returncode == 0


WAITERS = {
    "threads": ("", "for _ in range(200): threading.Thread(target=wait).start()\nmeasure()"),
    "gevent": (GEVENT, "for _ in range(200): spawn(wait)\nmeasure()"),
    "eventlet": (EVENTLET, "for _ in range(200): spawn(wait)\nmeasure()"),
    "asyncio": ("import asyncio", """
async def wait():
    async with dmutex.lock(name):
        pass
async def main():
    await asyncio.gather(asyncio.to_thread(measure), *(wait() for _ in range(200)))
asyncio.run(main())"""),
}


@pytest.mark.parametrize("kind", WAITERS)
def test_waiters_use_no_cpu(name, python, kind):
    if kind != "threads":
        pytest.importorskip(kind)
    first, start = WAITERS[kind]
    with dmutex.lock(name):
        process = python("""
def wait():
    dmutex.lock(name).acquire()
def measure():
    time.sleep(1.2)
    for _ in range(8):  # The first calls of the waiters take a moment.
        before = time.process_time()
        time.sleep(1.1)
        if time.process_time() - before < 0.002 and len(os.listdir("/dev/fd")) > 200:
            os._exit(0)
    os._exit(1)
""" + start, first=first)
        assert process.wait(30) == 0


@linux
def test_a_crowd_is_served_within_the_usual_limit_of_files(name, python):
    process = python("""
        import asyncio, resource
        resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))
        inside, threads = [], set()
        async def work():
            async with dmutex.lock(name):
                inside.append(1)
                await asyncio.sleep(0)
                threads.add(len(os.listdir("/proc/self/task")))
                assert inside.pop() and not inside
        async def main():
            await asyncio.gather(*(work() for _ in range(500)))
        asyncio.run(main())
        print(min(threads), time.process_time())
    """)
    threads, seconds = process.communicate(timeout=60)[0].split()
    assert threads == "2" and float(seconds) < 3


def test_a_crowd_does_not_delay_a_renewal(name, python):
    assert python("""
        import asyncio, secrets
        async def wait():
            async with dmutex.lock(name):
                pass
        async def main():
            async with dmutex.lock(name, ttl=1) as lease:
                # Each request now takes as long as it does while busy work competes for the GIL.
                secrets.token_hex = lambda size: time.sleep(0.005) or os.urandom(size).hex()
                waiters = [asyncio.create_task(wait()) for _ in range(400)]
                await asyncio.sleep(2)
                os._exit(lease.lost.is_set())
        asyncio.run(main())
    """).wait(30) == 0


def test_nothing_that_hangs_delays_a_renewal(name, start_agent, monkeypatch):
    """An agent, a name server and a log handler hang while a lease of one second is held elsewhere."""
    api, frozen = start_agent()
    resumed = threading.Event()
    hanging = set()

    def hang(what):
        hanging.add(what)
        resumed.wait(20)

    class Handler(logging.Handler):
        def emit(self, record):
            hang("log")

    def look_up(host, port, *arguments, real=dmutex._agents._socket.getaddrinfo):
        if host == b"slow.invalid":
            if arguments[-1] != socket.AI_NUMERICHOST:
                hang("lookup")
            raise socket.gaierror()
        return real(host, port, *arguments)

    monkeypatch.setattr(dmutex._agents._socket, "getaddrinfo", look_up)
    monkeypatch.setattr(dmutex._agents, "STARTUP_PATIENCE", 0.1)
    monkeypatch.setattr(logging.getLogger("dmutex"), "handlers", [Handler()])
    doomed = dmutex.Client(api).lock(name, timeout=60)
    assert doomed.acquire()
    with ThreadPoolExecutor(2) as pool, dmutex.lock(name, ttl=1) as lease:
        frozen.send_signal(signal.SIGSTOP)
        for address in "slow.invalid:1", free_address():
            pool.submit(dmutex.Client(address).lock(name).acquire, timeout=1)
        assert doomed.lease.lost.wait(10)
        assert hanging == {"lookup", "log"}
        lease.check()
        resumed.set()
    frozen.kill()
    with pytest.raises(dmutex.LockNotOwnedError):
        doomed.release()


@pytest.mark.parametrize("call", [
    lambda client: client.lock("a").acquire(timeout=0.5),
    lambda client: client.lock("a").acquire(blocking=False),
    lambda client: client.lock("a").locked(),
], ids=["timeout", "non-blocking", "locked"])
def test_a_hanging_name_server_does_not_outlast_the_timeout(call, monkeypatch):
    resumed = threading.Event()

    def look_up(host, port, *arguments):
        if arguments[-1] != socket.AI_NUMERICHOST:
            resumed.wait(10)
        raise socket.gaierror()

    monkeypatch.setattr(dmutex._agents._socket, "getaddrinfo", look_up)
    began = time.monotonic()
    with pytest.raises(dmutex.UnavailableError, match="slow.invalid") as raised:
        call(dmutex.Client("slow.invalid:1"))
    resumed.set()
    assert time.monotonic() - began < 8
    assert "name server" in str(raised.value)


def test_all_waiters_leave_a_silent_agent(name, api, start_agent):
    """Only one waiter checks the agent, and another one takes over when that waiter gives up."""
    silent, frozen = start_agent()
    holder = dmutex.Client(silent).lock(name, timeout=60)
    assert holder.acquire()
    client = dmutex.Client(f"{silent},{api}")
    agents = client._agents()
    agents._failed_at = {a: dmutex._waiting.now() for a in agents._fixed if str(a) == api}  # It is tried last.

    async def wait(timeout):
        async with client.lock(name, timeout=timeout):
            return time.monotonic()

    async def main():
        sentinel = asyncio.create_task(wait(1.6))
        await asyncio.sleep(0.2)
        others = asyncio.gather(*(wait(None) for _ in range(10)))
        with pytest.raises(dmutex.LockTimeoutError):
            await sentinel
        frozen.send_signal(signal.SIGSTOP)
        began = time.monotonic()
        assert max(await others) - began < 10  # A long poll would time out after 17 s.

    asyncio.run(main())
    frozen.kill()
    with pytest.raises(dmutex.LockNotOwnedError):
        holder.release()


@linux
def test_a_child_does_not_keep_its_dead_parent_in_the_queue(name, python):
    with dmutex.lock(name):
        parent = python("""
            threading.Thread(target=dmutex.lock(name).acquire).start()
            time.sleep(1.3)  # The waiter is in a long poll now.
            if os.fork() == 0:
                os.close(1)
                time.sleep(8)
            os._exit(0)
        """)
        parent.wait()
        time.sleep(1.5)  # The agent keeps the place of a broken connection for 0.75 s.
    assert is_free(name, timeout=5)


@linux
def test_the_thread_and_the_connections_end(name, python):
    assert python("""
        def used():
            return len(os.listdir("/proc/self/task")), len(os.listdir("/proc/self/fd"))
        files = used()[1] + 2  # The pair of sockets that wakes the thread remains.
        for _ in range(50):
            with dmutex.lock(name) as lease:
                lease.set(dmutex.peek(name))
                assert not dmutex.lock(name).acquire(timeout=0.001)
        while used() != (1, files):
            time.sleep(0.01)
    """).wait(20) == 0


def test_a_waiter_keeps_no_finished_request_in_memory(name, python, api, monkeypatch):
    monkeypatch.setenv("DMUTEX_API", api.replace("127.0.0.1", "localhost"))  # A lookup has no time limit.
    with dmutex.lock(name):
        process = python("""
            import gc
            threading.Thread(target=dmutex.lock(name).acquire, daemon=True).start()
            for _ in range(200):
                with dmutex.lock(name + "2"):
                    pass
            gc.collect()
            print(sum(isinstance(o, dmutex._session.Session) for o in gc.get_objects()))
        """)
        assert int(process.communicate(timeout=30)[0]) < 50


@linux
def test_a_failure_of_the_thread_ends_all_leases_and_waits(name, python):
    assert python("""
        import pytest, resource
        from concurrent.futures import ThreadPoolExecutor
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        with pytest.raises(dmutex.LockNotOwnedError), dmutex.lock(name, ttl=1) as lease:
            waiter = ThreadPoolExecutor(1).submit(dmutex.lock(name).acquire)
            time.sleep(0.2)
            resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))  # This makes poll fail.
            if not lease.step_down.wait(5):
                os._exit(1)
            assert isinstance(waiter.exception(5), dmutex.LockError)
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
        assert dmutex.lock(name).acquire(timeout=10)
    """).wait(30) == 0
