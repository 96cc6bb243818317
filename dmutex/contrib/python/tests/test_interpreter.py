"""Interrupts, cancellations, pauses, forks and exits."""

import asyncio
import itertools
import os
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import is_free, until

import dmutex
from dmutex import _loop, _session


def sessions():
    return _session._sessions(_loop.Loop.current())


def test_an_interrupt_at_each_line_leaks_no_lease(name):
    with ThreadPoolExecutor(1) as thread:  # A tracer's exception can corrupt sys.exc_info().
        thread.submit(interrupt_each_line, name).result()


def interrupt_each_line(name):
    lock = dmutex.lock(name, timeout=10)  # A leaked lease makes the next "with" time out.
    interrupts = []  # A traceback keeps the frames alive, as in an interactive session.
    for target in itertools.count():
        events = itertools.count()

        def trace(frame, event, argument):
            if frame.f_globals["__name__"].startswith("dmutex") and next(events) == target:
                raise KeyboardInterrupt
            return trace

        try:
            sys.settrace(trace)
            with lock:
                pass
        except KeyboardInterrupt as interrupt:
            interrupts.append(interrupt)
        finally:
            sys.settrace(None)
        assert is_free(name, timeout=10)
        if len(interrupts) <= target:
            break
    assert len(interrupts) > 50
    until(lambda: not sessions())


def test_a_cancellation_at_any_time_leaks_no_lease(name):
    async def hold():
        async with dmutex.lock(name):
            await asyncio.sleep(0.001)

    async def cancel_after(seconds):
        task = asyncio.create_task(hold())
        await asyncio.sleep(seconds)
        while task.cancel():
            await asyncio.sleep(0)

    for step in range(60):
        asyncio.run(cancel_after(step / 10000))
        assert is_free(name, timeout=10)
    with dmutex.lock(name):
        asyncio.run(cancel_after(0.1))
        until(lambda: len(sessions()) == 1)


def test_a_pause_beyond_the_deadline_keeps_the_lock(python):
    paused = python("""
        import ctypes
        with dmutex.lock(name, ttl=60) as lease:
            ctypes.PyDLL(None).sleep(13)  # This call holds the GIL.
            assert not lease.step_down.is_set()
            lease.check()
    """)
    stuttering = python("""
        import ctypes
        with dmutex.lock(name + "2") as lease:
            for _ in range(14):
                ctypes.PyDLL(None).usleep(300_000)
    """)
    repeated = python("""
        import ctypes
        with dmutex.lock(name + "3", ttl=60) as lease:
            for seconds in (13, 2, 2):  # The gaps are too short for a renewal.
                ctypes.PyDLL(None).sleep(seconds)
            lease.check()
    """)
    assert paused.wait() == stuttering.wait() == repeated.wait() == 0


def test_the_deadline_counts_from_the_request(name, monkeypatch):
    """A response takes 5 s by the clock, and promises 10 s. The agent then fails."""
    skipped = [0]
    failed = []

    async def send(session, connection, request, body, limit, api_pass=None, real=_session.Session.send):
        if not request.endswith("/v1/renew"):
            response = await real(session, connection, request, body, limit)
            return dict(response, valid_ms=9000, ttl_ms=9000)
        if skipped[0]:
            failed.append(True)
            raise dmutex.UnavailableError("the agent has died")
        skipped[0] = 5
        return {"leases": [{"lease": {"valid_ms": 10_000}}]}

    monkeypatch.setattr(_session, "now", lambda real=_session.now: real() + skipped[0])
    monkeypatch.setattr(_session.Session, "send", send)
    with pytest.raises(dmutex.LockNotOwnedError), dmutex.lock(name) as lease:
        until(lambda: failed)
        skipped[0] = 10
        lease.check()


@pytest.mark.parametrize("event", ["lost", "step_down"])
def test_a_waiter_learns_of_the_loss_without_the_background_thread(python, event):
    assert python(f"""
        with dmutex.lock(name, ttl=1) as lease:
            dmutex._loop.Loop.current().post(lambda: time.sleep(60))
            lease.{event}.wait()
            os._exit(0)
    """).wait(20) == 0


def test_a_pause_while_connecting_is_no_failure_of_the_agent(python):
    assert python("""
        loop = dmutex._loop.Loop.current()
        class Selector:
            def __getattr__(self, method, real=loop._selector):
                return getattr(real, method)
            def poll(self, milliseconds, real=loop._selector):
                if loop._owners:  # The socket connects at once, but another thread has the GIL.
                    loop._selector = real
                    time.sleep(3.2)
                return real.poll(milliseconds)
        loop._selector = Selector()
        assert dmutex.lock(name).acquire(blocking=False)
    """).wait(20) == 0


def test_lost_is_right_just_after_a_pause(name, python):
    holder = python("""
        import signal
        with dmutex.lock(name, ttl=1) as lease:
            print("held")
            os.kill(os.getpid(), signal.SIGSTOP)
            print(lease.lost.is_set())
    """)
    assert holder.stdout.readline() == "held\n"
    with dmutex.lock(name):
        holder.send_signal(signal.SIGCONT)
        assert holder.stdout.readline() == "True\n"
        assert holder.wait() == 1


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has CLOCK_BOOTTIME")
def test_the_deadline_passes_while_the_machine_sleeps(name, start_agent, monkeypatch):
    api, agent = start_agent()
    lock = dmutex.Client(api).lock(name, timeout=60)
    with pytest.raises(dmutex.LockNotOwnedError), lock as lease:
        agent.kill()
        agent.wait()
        read = time.clock_gettime
        monkeypatch.setattr(time, "clock_gettime", lambda c: read(c) + 60 * (c == time.CLOCK_BOOTTIME))
        assert lease.lost.is_set()


def test_a_child_neither_releases_nor_renews(name, python):
    parent = python("""
        lock = dmutex.lock(name, ttl=2)
        with lock as lease:
            if os.fork() == 0:
                with dmutex.lock("child"):
                    print(lease.lost.is_set(), lock.owned(), lock.acquire(blocking=False))
                sys.exit()
            os.wait()
            lease.set("the parent still holds the lock")
            if os.fork() == 0:
                print(os.getpid())
                time.sleep(60)
            os._exit(0)
    """)
    assert parent.stdout.readline() == "True False False\n"
    child = int(parent.stdout.readline())
    try:
        assert is_free(name, timeout=10)
    finally:
        os.kill(child, signal.SIGKILL)


def test_the_exit_releases_unless_a_thread_may_work(name, python):
    assert python("dmutex.lock(name).acquire()").wait() == 0
    assert is_free(name, timeout=10)
    assert python("""
        def generator():
            with dmutex.lock(name):
                yield
        suspended = generator()
        next(suspended)
        threading.Thread(target=time.sleep, args=[99], daemon=True).start()
    """).wait(60) == 0
    assert not is_free(name)


def test_the_exit_asks_daemon_threads_to_step_down(name, python, capfd):
    process = python("""
        held = threading.Event()
        def lead():
            while True:
                with dmutex.lock(name) as lease:
                    held.set()
                    lease.step_down.wait()
                    time.sleep(0.2)
                    print("the work has ended")
        for _ in range(3):
            threading.Thread(target=lead, daemon=True).start()
        held.wait()
    """)
    assert process.communicate(timeout=10)[0] == "the work has ended\n"
    assert is_free(name, timeout=1)
    assert "Traceback" not in capfd.readouterr().err


def test_a_system_without_poll(name, python):
    assert python("dmutex.lock(name).acquire()", first="import select; del select.poll").wait() == 0
    assert is_free(name, timeout=10)


def test_a_block_does_not_start_after_a_loss(name, force):
    async def hold():
        async with dmutex.lock(name):
            pytest.fail("the block has started")

    async def main():
        with dmutex.lock(name):  # This makes the task wait.
            task = asyncio.create_task(hold())
            await asyncio.sleep(0)
        [session] = [s for s in sessions() if s.lock_name == name and not s.is_ending()]
        until(lambda: session.settled)  # The event loop is blocked from the grant until the loss.
        force(name)
        until(lambda: session.loss)
        await task

    with pytest.raises(dmutex.LockNotOwnedError):
        asyncio.run(main())


def test_the_garbage_collector_closes_a_generator(python):
    assert python("""
        import gc
        def generator():
            with dmutex.lock(name):
                yield
        cycle = [generator()]
        cycle.append(cycle)
        next(cycle[0])
        [session] = dmutex._session._sessions(dmutex._loop.Loop.current())
        del cycle
        session.agents.call = lambda *a, call=session.agents.call: (gc.collect(), call(*a))[1]
        sys.exit(not session.finished.wait(10))
    """).wait(30) == 0


def test_a_finalizer_cannot_acquire_at_the_exit(python):
    process = python("""
        class Finalizer:
            def __del__(self, lock=dmutex.lock(name), error=dmutex.LockError, exit=os._exit):
                try:
                    lock.acquire()
                except error:
                    exit(3)
        finalizer = Finalizer()
    """)
    assert process.wait(20) == 3


@pytest.mark.skipif(sys.platform != "linux" or os.geteuid() != 0, reason="SCHED_FIFO needs root")
def test_no_thread_first_runs_after_the_exit(python, monkeypatch):
    monkeypatch.setenv("PYTHONMALLOC", "debug")  # A use of freed memory then always crashes.
    assert python("""
        import ctypes
        libc = ctypes.CDLL(None)
        # The process lingers after the interpreter has shut down.
        getattr(libc, "__cxa_atexit")(libc.usleep, ctypes.c_void_p(100_000), None)
        # A new thread runs only while the main thread blocks.
        os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
        try:
            os.sched_setscheduler(0, os.SCHED_FIFO | os.SCHED_RESET_ON_FORK, os.sched_param(1))
        except PermissionError:  # A container may forbid it, and the crash is then only likely.
            pass
        dmutex._loop.Loop.current().post(lambda: None)
    """).wait(20) == 0


def test_a_signal_handler_stores_a_value(name, python):
    assert python("""
        import signal
        with dmutex.lock(name) as lease:
            signal.signal(signal.SIGTERM, lambda *_: (lease.set("checkpoint"), sys.exit()))
            sys.setprofile(lambda frame, *_: frame.f_code.co_name == "result"
                           and (sys.setprofile(None), signal.raise_signal(signal.SIGTERM)))
            lease.get()
    """).wait(20) == 0
    assert dmutex.peek(name) == b"checkpoint"


@pytest.mark.parametrize("is_job", [False, True])
def test_an_interrupt_does_not_wait_for_a_dead_agent(name, start_agent, is_job):
    api, agent = start_agent("--ttl", "8s")
    client = dmutex.Client(api)
    interrupted = []

    def work(lease):
        agent.kill()
        agent.wait()
        interrupted.append(time.monotonic())
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        if is_job:
            client.once(name, "ever", work, timeout=60)
        with client.lock(name, timeout=60) as lease:
            work(lease)
    assert time.monotonic() - interrupted[0] < 4  # The lease is valid for over 5 s.


RELEASES = {
    "exit": """
        for lock in locks:
            lock.acquire()
        freeze()
    """,
    "signal": """
        with contextlib.ExitStack() as stack:
            for lock in locks:
                stack.enter_context(lock)
            freeze()
    """,
    "asyncio": """
        async def main():
            async with contextlib.AsyncExitStack() as stack:
                for lock in locks:
                    await stack.enter_async_context(lock)
                freeze()
        asyncio.run(main())
    """,
}


@pytest.mark.parametrize("kind", RELEASES)
def test_the_releases_at_a_frozen_agent_share_one_limit(python, start_agent, kind):
    api, agent = start_agent("--ttl", "8s")
    process = python(f"""
        import asyncio, contextlib, signal
        signal.signal(signal.SIGTERM, lambda *_: sys.exit())
        locks = [dmutex.Client({api!r}).lock(str(i), timeout=60) for i in range(10)]
        def freeze():
            os.kill({agent.pid}, signal.SIGSTOP)
            print("frozen")
            signal.raise_signal(signal.SIGTERM)
    """ + RELEASES[kind])
    assert process.stdout.readline() == "frozen\n"
    assert process.wait(5) == 0


def test_a_build_without_the_constant_of_the_clock(python):
    assert python("""
        with dmutex.lock(name) as lease:
            lease.check()
    """, first="import time; vars(time).pop('CLOCK_BOOTTIME', None)").wait(30) == 0
