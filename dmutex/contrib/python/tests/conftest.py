"""Real agents for the tests. cmd/tests/conformance has the faults of agents and networks."""

import os
import re
import socket
import subprocess
import sys
import textwrap
import time
from pathlib import Path

import pytest

import dmutex

PACKAGE = Path(__file__).parent.parent


def free_address():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{probe.getsockname()[1]}"


def until(condition, limit=10):
    """Wait for a condition. The limit is below the TTL, so an expiry never passes for a release."""
    end = time.monotonic() + limit
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.01)


def is_free(name, client=dmutex, timeout=0):
    try:
        with client.lock(name, timeout=timeout):
            return True
    except dmutex.LockTimeoutError:
        return False


def examples():
    """Return the programs of README.md."""
    return re.findall(r"```python\n(.*?)```", (PACKAGE / "README.md").read_text(), re.DOTALL)


@pytest.fixture(scope="session")
def program(tmp_path_factory):
    path = tmp_path_factory.mktemp("bin") / "dmutex"
    subprocess.run(["go", "build", "-o", path, "./cmd/dmutex"], cwd=PACKAGE.parents[2], check=True)
    return path


@pytest.fixture(scope="session")
def start_agent(program, tmp_path_factory):
    processes = []

    def start(*flags, peers=None, api=None, name="a"):
        api = api or free_address()
        env = {k: v for k, v in os.environ.items() if not k.startswith("DMUTEX_")}
        agent = subprocess.Popen(
            [program, "agent", "--name", name, "--peers", peers or f"{name}={free_address()}",
             "--state", tmp_path_factory.mktemp("agent") / "state",
             "--api", api, "--ttl", "3s", *flags], env=env)
        init = subprocess.Popen([program, "init", "--api", api], env=env)
        processes.extend([agent, init])
        return api, agent

    yield start
    for process in processes:
        process.kill()
        process.wait()


@pytest.fixture(scope="session")
def api(start_agent):
    address, _ = start_agent("--ttl", "15s")
    assert is_free("ready", dmutex.Client(address), timeout=60)
    return address


@pytest.fixture(autouse=True)
def environment(api, monkeypatch):
    for variable in [v for v in os.environ if v.startswith("DMUTEX_")]:
        monkeypatch.delenv(variable)
    monkeypatch.setenv("DMUTEX_API", api)
    monkeypatch.setenv("PYTHONPATH", str(PACKAGE / "src"))
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")


@pytest.fixture
def name(request):
    return request.node.name


@pytest.fixture
def force(program):
    return lambda name: subprocess.run([program, "unlock", "--force", "--yes", name], check=True)


@pytest.fixture
def python(name):
    """Start a script and return its process. A fragment gets imports and the variable name."""
    processes = []

    def start(script, first=""):
        prelude = not script.startswith("import")
        head = f"import dmutex, os, sys, threading, time\nname = {name!r}\n" if prelude else ""
        command = [sys.executable, "-uc", f"{first}\n{head}{textwrap.dedent(script)}"]
        processes.append(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
        return processes[-1]

    yield start
    for process in processes:
        process.kill()
        process.communicate()
