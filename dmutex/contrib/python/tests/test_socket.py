"""The agent's socket. cmd/tests/acceptance has the tests with several users."""

import os
import socket
import tempfile

import pytest
from conftest import is_free

import dmutex


@pytest.fixture
def directory():
    with tempfile.TemporaryDirectory(dir="/tmp") as path:  # The path of tmp_path may be too long.
        yield path


def test_lock_through_a_socket(start_agent, directory):
    api, _ = start_agent(api=directory + "/s@1")
    client = dmutex.Client(api)
    with client.lock("x", timeout=30) as lease:
        assert lease.token
    assert is_free("x", client)


def test_port_of_this_machine_never_replaces_the_socket(directory):
    with socket.create_server(("127.0.0.1", 0)) as impostor:
        for host in "127.0.0.1", "localhost":
            client = dmutex.Client(f"{directory}/s,{host}:{impostor.getsockname()[1]}")
            with pytest.raises(dmutex.UnavailableError, match='its setting "api"'):
                is_free("x", client)
        impostor.setblocking(False)
        with pytest.raises(BlockingIOError):
            impostor.accept()


@pytest.mark.parametrize("name", ["public/s", "link/s"])
def test_socket_that_any_user_could_have_created_is_refused(directory, name):
    os.mkdir(directory + "/public")
    os.chmod(directory + "/public", 0o777)
    os.symlink("public", directory + "/link")
    with socket.socket(socket.AF_UNIX) as impostor:
        impostor.bind(directory + "/public/s")
        impostor.listen()
        with pytest.raises(dmutex.UnavailableError, match="could pose as the agent"):
            is_free("x", dmutex.Client(f"{directory}/{name}"))


def test_path_that_is_too_long_is_named():
    with pytest.raises(ValueError, match="aaa is too long"):
        is_free("x", dmutex.Client("/" + "a" * 100))
