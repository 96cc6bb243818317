"""The statements of README.md about real servers. ".ci/long python" runs this file."""

import contextlib
import os
import re
import signal
import socket
import subprocess
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import examples, free_address, is_free, until

import dmutex

# The C call releases the GIL, but blocks all greenlets, as a database driver does.
APP = """
import ctypes, dmutex
with dmutex.lock("startup", shared=True):  # With --preload, the package has run before the fork.
    pass

def work(name, seconds):
    with dmutex.lock(name, ttl=1):
        print(f"working on {name}", flush=True)
        ctypes.CDLL(None).sleep(seconds)
        print(f"finished {name}", flush=True)

def application(environ, start_response):
    name = environ["QUERY_STRING"]
    if environ["PATH_INFO"] == "/keep":
        dmutex.lock(name, ttl=1).acquire()
    else:
        work(name, 3)
    start_response("200 OK", [])
    return [b"ok"]
"""

TASKS = """
import app as web, celery, dmutex, os, time
app = celery.Celery(broker=os.environ["BROKER"])
work = app.task(web.work, name="work")

@app.task(name="sleep")
def sleep(name):
    with dmutex.lock(name):
        print(f"working on {name}", flush=True)
        time.sleep(100)
"""

PATCH_FIRST = "from gevent import monkey; monkey.patch_all()\n"
WORKERS = ["sync", "gthread", "gevent", "eventlet"]
GUNICORNS = [pytest.param(["-k", kind, *preload], "", id="-".join([kind, *preload]))
             for kind in WORKERS for preload in ([], ["--preload"])]
GUNICORNS.append(pytest.param(["-k", "gevent", "--preload"], PATCH_FIRST, id="gevent-patched-master"))


class Server:
    def __init__(self, command, directory):
        self._log = directory / f"{time.monotonic()}.log"
        with self._log.open("a") as log:
            self.process = subprocess.Popen(command, cwd=directory, stdout=log, stderr=log, start_new_session=True)

    def output(self):
        return self._log.read_text()


@pytest.fixture
def serve(tmp_path):
    servers = []
    (tmp_path / "app.py").write_text(APP)

    def start(*command):
        servers.append(Server(command, tmp_path))
        return servers[-1]

    yield start
    for server in servers:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(server.process.pid, signal.SIGKILL)
        server.process.wait()
        print(server.output(), file=sys.stderr)


def await_listener(address):
    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", int(address.split(":")[1]))) == 0

    until(listens, limit=60)


@pytest.fixture
def redis_port(serve):
    address = free_address()
    serve("redis-server", "--bind", "127.0.0.1", "--port", address.split(":")[1], "--save", "")
    await_listener(address)
    return int(address.split(":")[1])


def get(address, target):
    await_listener(address)
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{address}{target}", timeout=60) as response:
        return response.read()


def expect_no_overlap(server, name):
    until(lambda: f"working on {name}" in server.output(), limit=60)
    with dmutex.lock(name, timeout=20):
        assert f"finished {name}" in server.output(), "a rival runs beside the work"


def expect_held_in_request(server, address, name):
    with ThreadPoolExecutor(1) as pool:
        response = pool.submit(get, address, f"/?{name}")
        expect_no_overlap(server, name)
        assert response.result() == b"ok"


@pytest.mark.parametrize("flags, patch", GUNICORNS)
def test_gunicorn_holds_a_lock_during_a_c_call(serve, tmp_path, name, flags, patch):
    (tmp_path / "gunicorn.conf.py").write_text(patch)
    address = free_address()
    expect_held_in_request(serve("gunicorn", "-b", address, *flags, "app"), address, name)


@pytest.mark.parametrize("flags, patch", GUNICORNS)
def test_gunicorn_hands_the_leadership_over(serve, tmp_path, flags, patch):
    (tmp_path / "gunicorn.conf.py").write_text(patch + examples()[-1])
    server = serve("gunicorn", "-b", free_address(), "-w", "3", *flags, "app")

    def leaders():
        # Without a buffer, print writes each argument on its own, so another process can split the line.
        return [int(pid) for pid in re.findall(r"leading in (\d+)\n", server.output())]

    def seconds_to_replace(old, pid, number):
        began = time.monotonic()
        os.kill(pid, number)
        until(lambda: leaders()[-1] not in old)
        return time.monotonic() - began

    def workers():
        return {int(pid) for pid in re.findall(r"Booting worker with pid: (\d+)", server.output())}

    until(lambda: leaders() and len(workers()) == 3, limit=60)
    time.sleep(1)  # A worker that is still booting has no signal handlers.
    restart = seconds_to_replace({leaders()[-1]}, leaders()[-1], signal.SIGTERM)
    until(lambda: len(workers()) == 4, limit=60)
    time.sleep(1)
    reload = seconds_to_replace(workers(), server.process.pid, signal.SIGHUP)
    print(f"a successor leads {restart:.2f} s after a worker's SIGTERM, and {reload:.2f} s after a reload")
    time.sleep(1)
    server.process.terminate()
    assert server.process.wait(20) == 0
    assert is_free("scheduler", timeout=2)
    assert "Traceback" not in server.output()


def uwsgi(serve, address, *flags):
    return serve("uwsgi", "--plugin", "python3", "--master", "-p", "2", "--http-socket", address,
                 "--wsgi-file", "app.py", *flags)


@pytest.mark.parametrize("flags", ["", "--enable-threads", "--threads=2", "--lazy-apps"])
def test_uwsgi_holds_a_lock_in_a_request(serve, name, flags):
    address = free_address()
    expect_held_in_request(uwsgi(serve, address, *flags.split()), address, name)


def test_uwsgi_holds_a_lock_between_requests(serve, name):
    address = free_address()
    uwsgi(serve, address, "--enable-threads")
    assert get(address, f"/keep?{name}") == b"ok"
    assert not is_free(name, timeout=3)


@pytest.fixture
def celery(serve, tmp_path, redis_port, monkeypatch):
    from celery import Celery

    broker = f"redis://127.0.0.1:{redis_port}"
    monkeypatch.setenv("BROKER", broker)
    (tmp_path / "tasks.py").write_text(TASKS)
    return lambda pool: (
        serve(sys.executable, "-m", "celery", "-A", "tasks", "worker", "-c", "2", "-P", pool),
        Celery(broker=broker).send_task)


@pytest.mark.parametrize("pool", ["prefork", "gevent"])
def test_celery_holds_a_lock_in_a_task(celery, name, pool):
    worker, send = celery(pool)
    send("work", [name, 3])
    expect_no_overlap(worker, name)


@pytest.mark.parametrize("limit", ["soft_time_limit", "time_limit"])
def test_celery_releases_at_a_time_limit(celery, name, limit):
    worker, send = celery("prefork")
    send("sleep", [name], **{limit: 1})
    until(lambda: f"working on {name}" in worker.output(), limit=60)
    assert is_free(name, timeout=10)
