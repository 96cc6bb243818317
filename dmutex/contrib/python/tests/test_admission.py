"""Many threads of one process must not flood an agent, and a healthy agent must not delay them."""

import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

import dmutex
from conftest import is_free, until
from dmutex._admission import FIRST_LIMIT


class HoldingHandler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.server.calls.append(self.path)
        self.server.answer.wait()
        content = json.dumps({"code": "busy", "message": "held"}).encode()
        self.wfile.write(b"HTTP/1.0 409 Conflict\r\nContent-Length: %d\r\n\r\n%s" % (len(content), content))


class HoldingAgent(ThreadingHTTPServer):
    """It answers no call until the event is set, and then reports each lock as busy."""

    request_queue_size = 1024

    def __init__(self):
        super().__init__(("127.0.0.1", 0), HoldingHandler)
        self.client = dmutex.Client(f"127.0.0.1:{self.server_port}")
        self.calls = []
        self.answer = threading.Event()


@pytest.fixture
def agent():
    with HoldingAgent() as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield server
        server.answer.set()
        server.shutdown()
    dmutex._client._agents_for.cache_clear()  # Another test may get the same port.


def test_calls_wait_in_their_process_while_the_agent_is_late(agent):
    threads = 4 * FIRST_LIMIT
    with ThreadPoolExecutor(threads) as pool:
        calls = [pool.submit(is_free, f"n{i}", agent.client, 60) for i in range(threads)]
        until(lambda: len(agent.calls) >= FIRST_LIMIT)
        with pytest.raises(dmutex.UnavailableError, match="earlier calls"):
            is_free("hasty", agent.client, 0.2)
        assert len(agent.calls) == FIRST_LIMIT
        agent.answer.set()
        assert [call.result() for call in calls] == [False] * threads


def test_waiters_of_a_held_lock_leave_room_for_other_calls(name):
    threads = 6 * FIRST_LIMIT
    with ThreadPoolExecutor(threads) as pool:
        with dmutex.lock(name):
            waiters = [pool.submit(is_free, name, timeout=60) for _ in range(threads)]
            until(lambda: all(waiter.running() for waiter in waiters))
            began = time.monotonic()
            assert is_free(name + "/other", timeout=60)
            # If each waiter kept its place for a poll, this would take five seconds.
            assert time.monotonic() - began < 4
        assert all(waiter.result() for waiter in waiters)


def test_waiting_calls_leave_a_silent_agent(agent, api, name):
    client = dmutex.Client(f"127.0.0.1:{agent.server_port},{api}")
    threads = 8 * FIRST_LIMIT
    with ThreadPoolExecutor(threads) as pool:
        calls = [pool.submit(is_free, f"{name}/{i}", client, 15) for i in range(threads)]
        assert all(call.result() for call in calls)
