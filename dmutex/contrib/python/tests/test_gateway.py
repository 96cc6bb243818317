"""Gateways, load balancers, and calls that fail on their way to a healthy agent."""

import contextlib
import http.client
import itertools
import socket
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from conftest import is_free, until

import dmutex

DISK_FULL = b'HTTP/1.0 507 Full\r\n\r\n{"code": "no_storage", "message": "the disks are full"}'
OVERLOADED = b'HTTP/1.0 503 Busy\r\n\r\n{"code": "overloaded", "message": "the agent has reached a limit"}'


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def serve(self):
        gateway = self.server
        body = self.rfile.read(int(self.headers["Content-Length"]))
        gateway.requests.append((self.headers["Host"], self.path))
        gateway.connections.add(self.client_address)
        assert self.request_version == "HTTP/1.1"  # Envoy refuses HTTP/1.0.
        if (page := gateway.pages.get(self.path.rpartition("/")[2])) is not None:
            self.close_connection = True
            self.wfile.write(page) if page else self.rfile.read()
            return
        if gateway.balances_requests or not hasattr(self, "agent"):
            self.agent = gateway.choose(self.path, body)
        upstream = http.client.HTTPConnection(self.agent)
        upstream.request(self.command, gateway.rewrite(self.path), body, dict(self.headers, Host=self.agent))
        response = upstream.getresponse()
        content = response.read()
        upstream.close()
        self.wfile.write(f"HTTP/1.1 {response.status} -\r\nConnection: keep-alive\r\n"
                         f"Agent-Name: {response.getheader('Agent-Name', '')}\r\n"
                         "Transfer-Encoding: chunked\r\n\r\n".encode()
                         + b"".join(b"%x\r\n%s\r\n" % (len(part), part) for part in (content[:1], content[1:], b"")))

    do_GET = do_POST = do_PUT = serve


class Gateway(ThreadingHTTPServer):
    def __init__(self, agent):
        super().__init__(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{self.server_port}"
        self.client = dmutex.Client(self.address)
        self.agents = itertools.repeat(agent)
        self.choose = lambda path, body: next(self.agents)
        self.balances_requests = True  # Otherwise, each connection stays with its agent.
        self.rewrite = lambda path: path
        self.pages = {}  # The raw response to each call that is not forwarded. An empty one never arrives.
        self.requests = []
        self.connections = set()

    def count(self, call):
        return sum(path.endswith("/" + call) for _, path in self.requests)


@pytest.fixture
def gateway(api):
    with Gateway(api) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield server
        server.shutdown()
    dmutex._client._agents_for.cache_clear()  # Another test may get the same port.


@pytest.fixture(scope="module")
def other(start_agent):
    """An agent with another name, and a lease TTL of 3 s."""
    address, _ = start_agent(name="b")
    assert is_free("ready", dmutex.Client(address), timeout=60)
    return address


def test_a_path_prefix(gateway, name):
    gateway.rewrite = lambda path: path.removeprefix("/a%2Fb/locks")
    client = dmutex.Client(f"http://{gateway.address}/a%2Fb/locks/")
    with client.lock(name + "/x") as lease:
        lease.set("stored")
    assert client.peek(name + "/x") == b"stored"
    assert all(path.startswith(f"/a%2Fb/locks/v1/locks/{name}%2Fx/") for _, path in gateway.requests)


@pytest.mark.parametrize("address, port, host", [
    ("http://gw", 80, "gw"), ("http://gw:80/", 80, "gw:80"), ("http://[::1]", 80, "[::1]"), ("https://gw", 443, None),
])
def test_the_default_port_and_the_host_header(gateway, monkeypatch, address, port, host):
    ports = set()

    def look_up(_, port, *arguments):
        ports.add(port)
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", gateway.server_address)]

    with monkeypatch.context() as patch:
        patch.setattr(dmutex._agents._socket, "getaddrinfo", look_up)
        lock = dmutex.Client(address).lock("gateway")
    assert ports == {port}
    if host:
        with lock:
            assert gateway.requests[0][0] == host


@pytest.mark.parametrize("page, is_proxy", [
    (b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 6\r\n\r\n<html>", True),
    (b'HTTP/1.1 502 Bad Gateway\r\n\r\n{"code": 502}', True),
    (b"HTTP/1.0 503 Service Unavailable\r\n\r\n<html>", True),
    (b"HTTP/1.0 504 Gateway Time-out\r\n\r\n", True),
    (OVERLOADED, False),
    (b'HTTP/1.0 504 Gateway Timeout\r\n\r\n{"code": "holder_silent"}', False),
], ids=["502", "502 in JSON", "503", "504", "the agent's 503", "the agent's 504"])
def test_the_error_page_of_a_proxy(gateway, name, page, is_proxy):
    gateway.pages["acquire"] = page
    with pytest.raises(dmutex.LockError) as raised:
        gateway.client.lock(name).acquire(timeout=0.01)
    assert (f"a proxy answered with '{page[9:12].decode()} " in str(raised.value)) == is_proxy
    assert (raised.value.code == "no_agent") == is_proxy


def test_a_proxy_that_changes_the_name(gateway, name):
    gateway.rewrite = lambda path: path.replace("x%2F%2E%2E%2F", "")
    with pytest.raises(dmutex.LockError, match="has changed the lock name") as raised:
        gateway.client.lock("x/../" + name).acquire()
    assert raised.value.code == "bad_request"
    assert is_free(name, timeout=5)


@pytest.mark.parametrize("read", [dmutex.Client.peek, lambda *call: next(dmutex.Client.watch(*call))],
                         ids=["peek", "watch"])
def test_a_proxy_that_changes_the_name_of_a_read(gateway, name, read):
    gateway.rewrite = lambda path: path.replace("x%2F%2E%2E%2F", "")
    with pytest.raises(dmutex.LockError, match="has changed the lock name") as raised:
        read(gateway.client, "x/../" + name)
    assert raised.value.code == "bad_request"


@pytest.mark.parametrize("balances_requests", [True, False], ids=["requests", "connections"])
def test_a_load_balancer_is_a_final_error(gateway, api, other, name, balances_requests):
    gateway.agents = itertools.cycle([api, other])
    gateway.balances_requests = balances_requests
    with pytest.raises(dmutex.LockError, match=gateway.address + " is a load balancer") as raised:
        gateway.client.once(name, "ever", pytest.fail, timeout=5)
    assert raised.value.code == "bad_request"
    assert gateway.count("acquire") == 0


def test_a_load_balancer_ends_a_lease(gateway, api, other, name):
    with pytest.raises(dmutex.LockNotOwnedError, match="is a load balancer"), gateway.client.lock(name) as lease:
        gateway.agents = itertools.cycle([api, other])
        was_lost = lease.lost.wait(5)
    assert was_lost


def test_a_load_balancer_is_named_during_the_probes_of_another_call(gateway, api, other, name):
    probing, proceed = threading.Event(), threading.Event()
    probed = itertools.cycle([api, other])

    def choose(path, body):
        if path.endswith("/value"):
            return other
        if body != b"{}":  # A renewal has a secret, and a probe has none.
            return api
        if not probing.is_set():
            probing.set()
            proceed.wait(10)
        return next(probed)

    with ThreadPoolExecutor(1) as pool, contextlib.suppress(dmutex.LockNotOwnedError):
        with gateway.client.lock(name + "/a") as first, gateway.client.lock(name + "/b") as second:
            gateway.choose = choose
            call = pool.submit(first.get)
            assert probing.wait(10)
            with pytest.raises(dmutex.LockError) as raised:
                second.get()
            proceed.set()
            errors = [call.exception(), raised.value]
            gateway.choose = lambda path, body: api
    assert all("is a load balancer" in str(error) for error in errors), errors


def test_a_load_balancer_is_named_by_probes_in_lockstep(gateway, api, other, name):
    lockstep = threading.Barrier(2)

    def choose(path, body):
        if body != b"{}":  # A renewal has a secret, and a probe has none.
            return other if path.endswith("/value") else api
        with contextlib.suppress(threading.BrokenBarrierError):
            lockstep.wait(1)
        return api if "%2Fa/" in path else other

    with ThreadPoolExecutor(2) as pool, contextlib.suppress(dmutex.LockNotOwnedError):
        with gateway.client.lock(name + "/a") as first, gateway.client.lock(name + "/b") as second:
            gateway.choose = choose
            errors = [call.exception() for call in [pool.submit(first.get), pool.submit(second.get)]]
            gateway.choose = lambda path, body: api
    assert all("is a load balancer" in str(error) for error in errors), errors


def test_calls_without_a_lease_pass_a_load_balancer(gateway, api, other, name):
    gateway.agents = itertools.cycle([api, other])
    assert [gateway.client.peek(name) for _ in range(4)] == [b""] * 4
    assert len(gateway.requests) == 4


def test_an_agent_with_a_new_name_is_no_load_balancer(gateway, api, other, name):
    assert is_free(name, gateway.client)
    gateway.agents = itertools.repeat(other)
    assert is_free(name, gateway.client)
    gateway.agents = itertools.chain([api], itertools.repeat(other))  # The name changes once during the probes.
    assert is_free(name, gateway.client, timeout=10)


@pytest.mark.parametrize("page", [OVERLOADED, b""], ids=["refused", "silent"])
def test_a_caller_that_cannot_wait_uses_an_unrenewed_lease(gateway, name, page):
    gateway.pages["renew"] = page
    with gateway.client.lock(name, timeout=0) as lease:
        gateway.pages.clear()
        lease.check()
        assert not is_free(name)


def test_an_unrenewed_lease_ends_at_its_deadline(gateway, name):
    gateway.pages["renew"] = OVERLOADED
    with pytest.raises(dmutex.LockNotOwnedError), gateway.client.lock(name, timeout=0, ttl=2) as lease:
        with dmutex.lock(name, timeout=10):
            was_lost = lease.lost.is_set()
    assert was_lost  # The end of the block would hide a failed assertion.


def test_a_caller_that_can_wait_needs_a_renewal(gateway, name):
    gateway.pages["renew"] = OVERLOADED
    gateway.rewrite = lambda path: time.sleep(0.3) or path  # The grant has aged when it arrives.
    with gateway.client.lock(name, timeout=3, ttl=2):
        assert gateway.count("acquire") > 1


def test_an_unrenewed_lease_needs_a_third_of_its_ttl(gateway, name):
    gateway.pages["renew"] = OVERLOADED  # Until its first renewal, the lease is valid for less than 15 s.
    with pytest.raises(dmutex.UnavailableError):
        gateway.client.lock(name, ttl=60).acquire(blocking=False)


@pytest.mark.parametrize("page", [DISK_FULL, OVERLOADED, b""], ids=["full", "overloaded", "silent"])
def test_a_step_down_ends_the_retries_of_a_result(gateway, name, program, monkeypatch, page):
    monkeypatch.setattr(dmutex._client, "RESULT_PATIENCE", 15)
    gateway.pages["finish"] = page
    with ThreadPoolExecutor(1) as pool:
        call = pool.submit(gateway.client.once, name, "ever", id, ttl=2)
        assert wait([call], 2.5).not_done
        began = time.monotonic()
        subprocess.run([program, "unlock", name], check=True)
        assert isinstance(call.exception(), dmutex.LockError)
        assert 2 <= time.monotonic() - began < 6
    assert is_free(name, timeout=1)


def test_a_free_lock_opens_no_connection_and_starts_no_thread(gateway, name, monkeypatch):
    monkeypatch.setattr(dmutex._session, "JOIN_TIME", 60)  # A busy machine must not cause a renewal.
    with gateway.client.lock(name):
        pass
    monkeypatch.setattr(dmutex._loop, "_start_thread", pytest.fail)
    for _ in range(20):
        with gateway.client.lock(name):
            pass
    assert len(gateway.connections) == 1
    assert gateway.count("acquire") == gateway.count("release") == 21 == len(gateway.requests) / 2


def test_one_call_renews_all_leases_and_reports_a_loss_at_once(gateway, name, force):
    with pytest.raises(dmutex.LockNotOwnedError), contextlib.ExitStack() as stack:
        leases = [stack.enter_context(gateway.client.lock(f"{name}/{i}")) for i in range(50)]
        time.sleep(0.5)
        gateway.requests.clear()
        time.sleep(3)
        assert 2 <= len(gateway.requests) == gateway.count("renew") <= 16
        force(f"{name}/7")
        assert leases[7].lost.wait(0.5)
        assert [lease.lost.is_set() for lease in leases].count(True) == 1


def test_a_forgotten_lease_lasts_until_its_deadline(gateway, name):
    gateway.pages["renew"] = b'HTTP/1.0 200 -\r\n\r\n{"leases": [{"error": {"code": "not_held", "reason": "unknown"}}]}'
    began = time.monotonic()  # The deadline counts from the request.
    with pytest.raises(dmutex.LockNotOwnedError), gateway.client.lock(name, ttl=2) as lease:
        until(lease.lost.is_set)
        lasted = time.monotonic() - began
    assert lasted > 1.4 and gateway.count("renew") == 1


def test_a_backup_server_is_named(gateway, other, name):
    with pytest.raises(dmutex.LockNotOwnedError, match="load balancer"), gateway.client.lock(name, ttl=1) as lease:
        gateway.agents = itertools.repeat(other)
        until(lease.lost.is_set)


def test_a_success_that_is_not_recorded_has_its_own_code(gateway, name, monkeypatch):
    monkeypatch.setattr(dmutex._client, "RESULT_PATIENCE", 0.2)
    gateway.pages["finish"] = DISK_FULL
    with pytest.raises(dmutex.LockError, match="may run again") as raised:
        gateway.client.once(name, "ever", id)
    assert raised.value.code == "not_recorded"
