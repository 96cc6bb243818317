"""The API, against a healthy agent."""

import asyncio
import os
import pickle
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import free_address, is_free, until

import dmutex


def test_habits_of_threading_lock(name):
    lock, other = dmutex.lock(name), dmutex.lock(name)
    assert lock.acquire() is True
    lease = lock.lease
    assert lock.owned() and not other.owned()
    assert other.locked()
    assert other.acquire(blocking=False) is False
    began = time.monotonic()
    assert other.acquire(timeout=0.2) is False
    assert time.monotonic() - began > 0.19
    with pytest.raises(RuntimeError):
        other.release()
    with pytest.raises(ValueError):
        other.acquire(False, 1)
    lock.release()
    assert not lock.owned() and not lease.lost.is_set()
    with pytest.raises(dmutex.LockNotOwnedError):
        lease.check()
    with pytest.raises(dmutex.LockError):
        lock.release()
    with lock as later:
        assert later.token > lease.token
    until(lambda: not lock.locked())


def test_threads_and_tasks_share_a_lock(name):
    lock = dmutex.lock(name)

    def increment(_):
        with lock as lease:
            lease.set(str(int(lease.get() or 0) + 1))

    async def increment_async():
        async with lock as lease:
            count = int(lease.get())
            await asyncio.sleep(0.001)
            lease.set(str(count + 1))

    async def main():
        await asyncio.gather(*(increment_async() for _ in range(40)))

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(increment, range(40)))
    asyncio.run(main())
    assert dmutex.peek(name) == b"80"


def test_reentry_is_an_error(name):
    with dmutex.lock(name) as lease:
        with pytest.raises(dmutex.LockError, match="not reentrant"), dmutex.lock(name):
            pass
        with pytest.raises(dmutex.LockError, match="not reentrant"):
            dmutex.once(name, "ever", pytest.fail)
        assert not is_free(name)
        lease.check()


def test_readers_and_semaphores(name):
    reader = dmutex.lock(name, shared=True, timeout=10)
    with reader as lease, reader:
        assert not is_free(name)
        with pytest.raises(dmutex.LockError, match="no fencing token"):
            lease.token
    slots = dmutex.lock(name, limit=2)
    with slots as first, slots as second:
        assert {first.slot, second.slot} == {1, 2}
        assert not slots.acquire(timeout=0.1)


@pytest.mark.parametrize("odd", [".", "..", "/", "a/../b", "%2F", "a b?c#d&+", "é锁🔒", "x" * 255])
def test_odd_names(odd, program):
    with dmutex.lock(odd, label=odd[:9]) as lease:
        lease.set(b"\0\xff")
        assert lease.get() == dmutex.peek(odd) == b"\0\xff"
        assert lease.id in subprocess.check_output([program, "locks", odd, "--json"], text=True)
        assert next(h for h in dmutex.watch(odd) if h)[0].label == odd[:9]


@pytest.mark.parametrize("name, options", [
    ("", {}), ("a\r\nb", {}), ("é" * 128, {}), (b"a", {}), ("\udc80", {}), ("a", {"ttl": 0.19}),
    ("a", {"timeout": -2}), ("a", {"timeout": float("nan")}), ("a", {"limit": 0}),
    ("a", {"limit": 2, "shared": True}), ("a", {"max_hold": 0}), ("a", {"max_hold": "2h"}),
])
def test_invalid_arguments(name, options):
    with pytest.raises(ValueError):
        dmutex.lock(name, **options)


@pytest.mark.parametrize("address", [
    "unix:///run/a.sock", "./a.sock", "h", "a:1,https://b:1", "h:1/locks", "http://", "http://h/a?b", "http://h/a b",
    "http://h/%zz",
])
def test_invalid_addresses(address):
    with pytest.raises(ValueError, match="address"):
        dmutex.Client(address).lock("a")


@pytest.mark.parametrize("address", ["localhost:7980", "192.0.2.1:7980", "http://a:1,b:1"])
def test_a_token_is_not_sent_unencrypted_by_default(address):
    with pytest.raises(ValueError, match="unencrypted.*or http://"):
        dmutex.Client(address, token="t").lock("a")


@pytest.mark.parametrize("address", ["127.0.0.1:7980", "[::1]:7980", ":7980", "http://localhost:7980"])
def test_a_token_may_be_sent_to_loopback_or_on_request(address):
    assert dmutex.Client(address, token="t").lock("a")


def test_password_in_an_address_is_not_shown():
    with pytest.raises(ValueError, match="API token") as raised:
        dmutex.Client("https://me:hunter2@a:1").lock("a")
    assert "hunter2" not in str(raised.value)


def test_an_error_after_the_timeout_shows_it(name):
    for client, error in (dmutex, dmutex.LockTimeoutError), (dmutex.Client(free_address()), dmutex.UnavailableError):
        with dmutex.lock(name):
            with pytest.raises(error, match=r"\(timeout=0.03 s\)$"), client.lock(name, timeout=0.03):
                pass
            with pytest.raises(error, match=r"\(timeout=0.03 s\)$"):
                client.once(name, "ever", pytest.fail, timeout=0.03)


def test_no_agent():
    with pytest.raises(dmutex.UnavailableError, match="DMUTEX_API") as raised:
        dmutex.Client(free_address()).lock("a").acquire()
    assert pickle.loads(pickle.dumps(raised.value)).code == "no_agent"


@pytest.mark.parametrize("error, expected", [
    (None, dmutex.LockNotOwnedError), (KeyError(), dmutex.LockNotOwnedError),
    (KeyboardInterrupt(), KeyboardInterrupt), (asyncio.CancelledError(), asyncio.CancelledError),
])
def test_the_end_of_the_block_reports_a_loss(name, force, error, expected):
    with pytest.raises(expected) as raised, dmutex.lock(name):
        force(name)
        if error:
            raise error
    assert error in (raised.value, raised.value.__context__)


def test_each_client_resolves_its_own_relative_file(name, tmp_path, monkeypatch):
    (tmp_path / "empty").mkdir()
    (tmp_path / "token").write_text("x" * 32)
    monkeypatch.chdir(tmp_path)
    with dmutex.Client(token_file="token").lock(name):
        monkeypatch.chdir("empty")
    with pytest.raises(OSError, match="token"):
        dmutex.Client(token_file="token").lock(name).acquire()


def test_tls_and_a_replaced_token(name, program, start_agent, tmp_path, monkeypatch):
    plain = os.environ["DMUTEX_API"]
    monkeypatch.chdir(tmp_path)
    subprocess.run("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost "
                   "-addext subjectAltName=DNS:localhost -keyout api.key -out api.crt".split(), check=True)
    subprocess.run([program, "keygen", "--out", "token"], check=True)
    api, agent = start_agent("--api-token-file", "token", "--api-cert-file", "api.crt", "--api-key-file", "api.key")
    monkeypatch.setenv("DMUTEX_API", api.replace("127.0.0.1", "localhost"))
    monkeypatch.setenv("DMUTEX_API_TOKEN_FILE", "token")
    monkeypatch.setenv("DMUTEX_API_CA_FILE", "api.crt")
    subprocess.run([program, "init"], check=True)
    assert is_free(name, timeout=60)
    for client, message in [
        (dmutex.Client(api), "cannot verify"), (dmutex.Client("http://" + api), "requires TLS"),
        (dmutex.Client(token="wrong"), "API token"), (dmutex.Client(plain), "does not use TLS"),
    ]:
        with pytest.raises(dmutex.LockError, match=message):
            client.lock(name).acquire(timeout=0.01)

    old = dmutex.Client(token=(tmp_path / "token").read_text().split()[-1])
    (tmp_path / "token").unlink()
    subprocess.run([program, "keygen", "--out", "token"], check=True)
    agent.send_signal(signal.SIGHUP)
    with pytest.raises(dmutex.LockError, match="API token"):
        until(lambda: is_free(name, old) is None)
    assert is_free(name, timeout=20)


def test_repr(name, force):
    lock = dmutex.lock("r")
    assert repr(lock) == "<dmutex.Lock 'r', not acquired>"
    with lock as lease:
        assert repr(lease) == f"<dmutex.Lease 'r' held token={lease.token} id={lease.id}>"
        assert repr(lock) == f"<dmutex.Lock 'r', {lease!r}>"
    assert " released " in repr(lease)
    with pytest.raises(dmutex.LockNotOwnedError), lock as lease:
        force("r")
        lease.lost.wait()
    assert " lost " in repr(lease)
    assert repr(dmutex.lock("r", shared=True)) == "<dmutex.Lock 'r' shared, not acquired>"
    slots = dmutex.lock(name, limit=2)
    with slots, slots as lease:
        assert repr(slots) == "<dmutex.Lock 'test_repr' limit=2, 2 leases>"
        assert f" slot={lease.slot} " in repr(lease)


def test_the_size_of_a_value(name):
    with dmutex.lock(name) as lease:
        lease.set(bytes(1024))
        for data in ["é" * 513, bytes(1 << 20)]:
            with pytest.raises(ValueError, match="1024 at most"):
                lease.set(data)


def test_locked_does_not_guess_without_a_quorum(start_agent, name):
    peers = f"a={free_address()},b={free_address()}"
    api, _ = start_agent(peers=peers)

    def code():
        with pytest.raises(dmutex.UnavailableError) as raised:
            dmutex.Client(api).lock(name).locked()
        return raised.value.code

    until(lambda: code() == "no_quorum", limit=60)  # The first calls may not reach the agent.
