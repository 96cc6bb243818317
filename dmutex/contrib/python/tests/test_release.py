"""A release never ends a lease other than its own."""

import asyncio
import contextlib
import gc
import itertools
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import is_free

import dmutex


class Wrapper:
    def __init__(self, lock):
        self.lock = lock

    def __enter__(self):
        return self.lock.__enter__()

    def __exit__(self, *error):
        return self.lock.__exit__(*error)


# Each way of entering a lock returns its lease, and the function that leaves the lock.
def by_stack(lock):
    stack = contextlib.ExitStack()
    return stack.enter_context(lock), stack.close


def by_moved_stack(lock):
    with contextlib.ExitStack() as stack:
        return stack.enter_context(lock), stack.pop_all().close


def by_push(lock):
    stack = contextlib.ExitStack()
    lock.acquire()
    stack.push(lock)
    return lock.lease, stack.close


def by_generator(lock):
    def hold():
        with lock as lease:
            yield lease

    generator = hold()
    return next(generator), generator.close


def by_wrapper(lock):
    return by_stack(Wrapper(lock))


WAYS = [by_stack, by_moved_stack, by_push, by_generator, by_wrapper]


@pytest.fixture
def threads():
    with ThreadPoolExecutor(1) as a, ThreadPoolExecutor(1) as b, ThreadPoolExecutor(1) as c:
        yield [lambda *call, pool=pool: pool.submit(*call).result(20) for pool in (a, b, c)]


def is_held(lease):
    with contextlib.suppress(dmutex.LockNotOwnedError):
        lease.check()
        return True
    return False


@pytest.mark.parametrize("options", [{}, {"shared": True}, {"limit": 2}], ids=["mutex", "readers", "slots"])
def test_each_pair_of_ways_in_each_thread(name, threads, options):
    """One thread enters, and may release early. Another one enters, and any thread leaves for the first."""
    early = [True, False] if options else [True]
    for case in itertools.product(WAYS, WAYS, early, range(3)):
        first, second, released, leaver = case
        if first is by_wrapper and leaver != 0 and second in (by_wrapper, by_push):
            continue  # Nothing identifies the lease of such a wrapper. The next test covers that.
        lock = dmutex.lock(name, timeout=10, **options)
        own, leave = threads[0](first, lock)
        if released:
            threads[0](lock.release)
        other, leave_other = threads[1](second, lock)
        threads[leaver](leave)
        assert is_held(other) and not is_held(own), case
        threads[1](leave_other)
        assert not is_held(other), case


def test_an_exit_that_could_mean_several_leases_fails(name, threads):
    lock = dmutex.lock(name)
    threads[0](lock.__enter__)
    threads[0](lock.release)
    lease = threads[1](lock.__enter__)
    with pytest.raises(dmutex.LockError, match="which lease"):
        threads[2](Wrapper(lock).__exit__, None, None, None)
    assert is_held(lease)
    threads[1](Wrapper(lock).__exit__, None, None, None)
    assert not is_held(lease)


def test_released_leases_without_an_exit_do_not_pile_up(name, threads):
    lock = dmutex.lock(name)
    threads[0](lock.__enter__)
    threads[0](lock.release)
    for _ in range(100):
        lock.__enter__()
        lock.release()
    assert len(lock._unpaired) < 100
    for _ in lock._unpaired.copy():
        Wrapper(lock).__exit__(None, None, None)
    lease = threads[1](lock.__enter__)
    with pytest.raises(dmutex.LockError, match="which lease"):
        threads[0](Wrapper(lock).__exit__, None, None, None)
    assert is_held(lease)
    threads[1](lock.release)


def test_generators_of_one_thread(name):
    lock = dmutex.lock(name, limit=3)
    first, leave_first = by_generator(lock)
    second, leave_second = by_stack(lock)
    with pytest.raises(dmutex.LockError, match="which lease"):
        lock.release()
    assert lock.acquire()
    third = lock.lease
    leave_first()
    lock.release()
    assert [is_held(lease) for lease in (first, second, third)] == [False, True, False]
    leave_second()


@pytest.mark.parametrize("closer", ["same task", "another task"])
def test_an_async_exit_stack(name, closer):
    lock = dmutex.lock(name, timeout=10)

    async def main():
        first, second = contextlib.AsyncExitStack(), contextlib.AsyncExitStack()
        await first.enter_async_context(lock)
        lock.release()
        lease = await asyncio.create_task(second.enter_async_context(lock))
        await (first.aclose() if closer == "same task" else asyncio.create_task(first.aclose()))
        assert is_held(lease)
        await second.aclose()
        assert not is_held(lease)

    asyncio.run(main())


def test_a_dropped_stack_keeps_its_lock(name):
    lock = dmutex.lock(name)
    lease = contextlib.ExitStack().enter_context(lock)
    gc.collect()
    assert is_held(lease)
    lock.release()
    assert is_free(name, timeout=10)


def test_two_stacks_in_one_thread_keep_their_own_slots(name):
    lock = dmutex.lock(name, limit=3)
    stacks = [contextlib.ExitStack() for _ in range(3)]
    leases = [stack.enter_context(lock) for stack in stacks]
    stacks[0].close()
    stacks[1].pop_all()  # A stack that is dropped keeps its lock.
    assert [is_held(lease) for lease in leases] == [False, True, True]
    stacks[2].close()
    lock.release()
