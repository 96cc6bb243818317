"""Jobs that run once."""

import json
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone

import pytest
from conftest import free_address, is_free, until

import dmutex


def fail(name, **options):
    with pytest.raises(ZeroDivisionError):
        dmutex.once(name, "ever", lambda _: 1 / 0, **options)


def test_once_counts_failures(name):
    async def asynchronous(lease):
        pass

    def generator(lease):
        yield

    jobs = {asynchronous: TypeError, generator: TypeError, lambda _: 1 / 0: ZeroDivisionError}
    for job, error in jobs.items():
        with pytest.raises(error):
            dmutex.once(name, "ever", job, attempts=2, retry_delay=0)
    with pytest.raises(dmutex.LockError) as raised:
        dmutex.once(name, "ever", pytest.fail, attempts=2)
    assert raised.value.code == "no_attempts_left"


def test_once_does_not_retry_an_overdue_command(name, program):
    assert subprocess.call([program, "lock", name, "--once", "ever", "--max-hold", "2s", "--", "sleep", "60"]) == 124
    with pytest.raises(dmutex.LockError, match="--max-hold"):
        dmutex.once(name, "ever", pytest.fail, retry_delay=0)
    assert dmutex.once(name, "ever", id, attempts=2, retry_delay=0)


@pytest.mark.parametrize("period, stored", [
    ("daily", "daily Europe/Berlin"), ("0 3 * * 1-5", "0 3 * * 1-5 Europe/Berlin"), ("0 3 * * * UTC", "0 3 * * * UTC"),
    ("@daily", "@daily Europe/Berlin"), ("CRON_TZ=UTC 0 3 * * *", "CRON_TZ=UTC 0 3 * * *"),
], ids=["daily", "cron", "zone", "macro", "prefix"])
def test_once_names_the_time_zone(name, python, program, monkeypatch, period, stored):
    monkeypatch.setenv("TZ", "Europe/Berlin")
    assert python(f"dmutex.once(name, {period!r}, id)").wait() == 0
    jobs = json.loads(subprocess.check_output([program, "jobs", "--json"]))["jobs"]
    assert [j["period"] for j in jobs if j["name"] == name] == [stored]


@pytest.mark.parametrize("zone", ["", " UTC"], ids=["assumed", "named"])
def test_once_warns_of_a_scheduler_in_another_zone(name, monkeypatch, caplog, zone):
    monkeypatch.setattr(dmutex._client, "with_zone", lambda period: period if zone else period + " UTC")
    monkeypatch.setattr(dmutex._client, "scheduler_zones", lambda _: [])
    first = datetime.now(timezone.utc).replace(second=0)
    first -= timedelta(minutes=first.minute % 2)
    schedule = f"{first.minute},{first.minute + 1} {(first.hour + 9) % 24} * * *"  # as in Tokyo
    for tick in first, first + timedelta(minutes=1):
        monkeypatch.setattr(dmutex._client, "wall_clock", tick.isoformat)
        monkeypatch.setattr(dmutex._session, "wall_clock", tick.isoformat)
        assert dmutex.once(name, schedule + zone, id) == (tick == first)
    assert (f"'{schedule} Asia/Tokyo'" in caplog.text) == (not zone)


def test_once_rejects_an_asynchronous_generator(name):
    async def job(lease):
        yield

    with pytest.raises(TypeError):
        dmutex.once(name, "ever", job)
    assert dmutex.once(name, "ever", id, retry_delay=0)


@pytest.mark.parametrize("job", [lambda: 1, lambda a, b: 1, None])
def test_a_function_that_cannot_take_the_lease_uses_no_attempt(name, job):
    with pytest.raises(TypeError, match="takes the lease"):
        dmutex.once(name, "ever", job, attempts=1)
    assert dmutex.once(name, "ever", id, attempts=1)


def test_once_reports_a_wrong_address(name, monkeypatch):
    assert dmutex._client.AGENT_WAIT == 300
    monkeypatch.setattr(dmutex._client, "AGENT_WAIT", 0.8)
    for timeout, expected in (None, 0.8), (0.2, 0.2):
        began = time.monotonic()
        with pytest.raises(dmutex.UnavailableError):
            dmutex.Client(free_address()).once(name, "ever", id, timeout=timeout)
        assert expected <= time.monotonic() - began < expected + 0.5


def test_once_gives_up_on_an_agent_that_has_died(name, start_agent, monkeypatch):
    monkeypatch.setattr(dmutex._client, "AGENT_WAIT", 0.8)
    api, agent = start_agent()
    client = dmutex.Client(api)
    assert is_free(name, client, timeout=60)
    agent.kill()
    agent.wait()
    with pytest.raises(dmutex.UnavailableError):
        client.once(name, "ever", id)


def test_once_waits_for_an_agent_that_starts_late(name, start_agent):
    api = free_address()
    with ThreadPoolExecutor(2) as pool:
        jobs = [pool.submit(dmutex.Client(api).once, name, "ever", id, timeout=timeout)
                for timeout in (None, 200_000)]
        with pytest.raises(dmutex.UnavailableError):
            dmutex.Client(api).lock(name).acquire()
        time.sleep(0.5)
        start_agent(api=api)
        assert sorted(job.result(60) for job in jobs) == [False, True]


def test_forgetting_a_job_ends_its_delay(name, program):
    fail(name)
    with ThreadPoolExecutor(1) as pool:
        waiter = pool.submit(dmutex.once, name, "ever", id, retry_delay=600, timeout=20)
        time.sleep(1)
        assert not waiter.done()
        subprocess.check_call([program, "jobs", "--forget", name])
        assert waiter.result()


def test_a_later_attempt_outlasts_an_outage(name):
    attempts = []

    def backup(lease):
        attempts.append(time.monotonic())
        if attempts[-1] - attempts[0] < 1.2:
            raise ConnectionError("the database is away")

    with ThreadPoolExecutor(4) as pool:
        calls = [pool.submit(dmutex.once, name, "ever", backup, retry_delay=0.4) for _ in range(4)]
    assert sorted(call.result() for call in calls if not call.exception()) in ([False, True], [False, False, True])
    for number, (earlier, later) in enumerate(zip(attempts, attempts[1:])):
        assert later - earlier >= 0.4 * 2**number


@pytest.mark.parametrize("delay", [0, 0.3])
def test_another_host_gets_the_next_attempt(name, python, program, delay):
    script = """
        import socket
        from concurrent.futures import ThreadPoolExecutor
        socket.gethostname = lambda: {host!r}
        def job(lease):
            lease.set(lease.get() + {host!r}.encode() + b" ")
            assert {host!r} == "healthy"
        with ThreadPoolExecutor(4) as pool:
            for _ in range(4):
                pool.submit(dmutex.once, name, "ever", job, retry_delay={delay})
    """

    def waiters():
        return json.loads(subprocess.check_output([program, "locks", name, "--json"])).get("waiting")

    with dmutex.lock(name):  # All callers of the broken host are first in the queue.
        broken = python(script.format(host="broken", delay=delay))
        until(lambda: waiters() == 4)
        healthy = python(script.format(host="healthy", delay=delay))
        until(lambda: waiters() == 8)
    assert broken.wait(20) == healthy.wait(20) == 0
    assert dmutex.peek(name) == b"broken healthy "


def test_the_delay_counts_toward_the_timeout_and_leaves_the_lock_free(name):
    fail(name)
    with pytest.raises(dmutex.LockTimeoutError, match=r"deferred for [23]\ds.*\(timeout=0 s\)"):
        dmutex.once(name, "ever", pytest.fail, timeout=0)
    began = time.monotonic()
    with ThreadPoolExecutor(1) as pool:
        deferred = pool.submit(dmutex.once, name, "ever", pytest.fail, timeout=1.5, retry_delay=float("inf"))
        time.sleep(0.3)
        assert is_free(name, timeout=0.7) and not deferred.done()
        assert isinstance(deferred.exception(10), dmutex.LockTimeoutError)
    assert time.monotonic() - began >= 1.5
    assert dmutex.once(name, "ever", id, timeout=0, retry_delay=0)


@pytest.mark.parametrize("period", ["0 0 1 1 * UTC", "0 0 1 1 * Asia/Kolkata"], ids=["UTC", "offset"])
def test_a_call_that_does_not_wait_skips_a_running_job(name, period):
    def job(_):
        assert dmutex.once(name, period, pytest.fail, timeout=0) is False
        for other, timeout in ("hourly", 0), (period, 0.01):
            with pytest.raises(dmutex.LockTimeoutError):
                dmutex.once(name, other, pytest.fail, timeout=timeout)

    def expect_busy():
        with dmutex.lock(name), pytest.raises(dmutex.LockTimeoutError):
            dmutex.once(name, period, pytest.fail, timeout=0)

    expect_busy()
    assert dmutex.once(name, period, job)
    expect_busy()


def test_a_run_with_the_period_ever_is_busy(name):
    def job(_):
        with pytest.raises(dmutex.LockTimeoutError):
            dmutex.once(name, "ever", pytest.fail, timeout=0)

    assert dmutex.once(name, "ever", job)


def test_the_callers_of_one_tick_raise_nothing(name):
    with ThreadPoolExecutor(8) as pool:
        calls = [pool.submit(dmutex.once, name, "@yearly", id, timeout=0) for _ in range(8)]
    assert sorted(call.result() for call in calls) == [False] * 7 + [True]


def test_the_run_of_an_earlier_period_is_busy(name, monkeypatch):
    def job(_):
        with monkeypatch.context() as patch, pytest.raises(dmutex.LockTimeoutError):
            patch.setattr(dmutex._client, "wall_clock", lambda: "2999-01-01T00:00:00+00:00")
            dmutex.once(name, "daily", pytest.fail, timeout=0)

    assert dmutex.once(name, "daily", job)


@pytest.mark.parametrize("delay", [-1, -0.0001, float("nan")])
def test_an_invalid_retry_delay(name, delay):
    with pytest.raises(ValueError, match="retry_delay"):
        dmutex.once(name, "ever", pytest.fail, retry_delay=delay)


def test_the_record_has_no_argument_of_a_failed_command(name):
    with pytest.raises(subprocess.CalledProcessError):
        dmutex.once(name, "ever", lambda _: subprocess.run(["false", "secret"], check=True))
    with pytest.raises(dmutex.LockError, match="CalledProcessError") as raised:
        dmutex.once(name, "ever", pytest.fail, attempts=1)
    assert "secret" not in str(raised.value)


def test_once_asks_again_after_a_loss_before_its_start(name, monkeypatch):
    check = dmutex.Lease.check
    begun = []

    def lose_the_first_lease(lease):
        if not begun:
            begun.append(lease.id)
            raise dmutex.LockNotOwnedError("the lease has expired", reason="expired")
        check(lease)

    monkeypatch.setattr(dmutex.Lease, "check", lose_the_first_lease)
    runs = []
    assert dmutex.once(name, "ever", runs.append, attempts=1)
    assert len(runs) == 1 and runs[0].id != begun[0]


def test_two_spellings_of_a_period_are_one_job(name):
    def job(_):
        assert dmutex.once(name, "0 0 1 1 * UTC", pytest.fail, timeout=0) is False

    assert dmutex.once(name, "@yearly UTC", job)


def test_an_interrupt_before_the_start_costs_no_attempt(name, monkeypatch):
    def interrupt(_):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(dmutex.Lease, "check", interrupt)
        dmutex.once(name, "ever", pytest.fail, attempts=1)
    assert dmutex.once(name, "ever", id, attempts=1)
