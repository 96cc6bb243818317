"""The addresses of the agents, their credentials, and single HTTP calls."""

from __future__ import annotations

import contextlib
import json
import logging
import math
import os
import re
import socket
import ssl
import sys
import time
from collections.abc import Callable
from typing import Any, NamedTuple, TypeVar
from urllib.parse import quote

from ._clock import STEP, Stopwatch, now
from ._errors import LockError, LockNotOwnedError, LockTimeoutError, UnavailableError

T = TypeVar("T")
log = logging.getLogger("dmutex")

MAX_AGENTS = 64
MAX_RESPONSE_BYTES = 1 << 20
FAILURE_MEMORY = 30.0  # How long an agent that has failed is tried last.
SEGMENT_SIZE = 1200  # Some tunnels silently drop larger TCP segments.
STARTUP_PATIENCE = 2.0  # If no agent has ever responded, the address may be wrong.
TOO_SLOW_PAUSE = 10.0  # How long a caller that could not keep a lease leaves the lock to others.
POLL_MS = 1000  # How long an agent delays its response to a call that waits.
POLL_TIMEOUT = 3.0
MAX_WAIT = 86400.0  # The longest wait that an agent accepts. Each call restarts it.

ADDRESS = re.compile(r"(?:(https?)://)?(?:\[([\w:.%]+)\]|([\w.-]*)):(\d{1,5})/?", re.ASCII)
TEMPORARY_CODES = ("closed", "config_mismatch", "internal", "no_quorum", "overloaded")


class Agent(NamedTuple):
    """One IP address of a host. A lease keeps its agent, whatever the name server says later."""

    host: str
    port: int
    family: int
    address: Any

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    def is_local(self) -> bool:
        with contextlib.suppress(OSError), socket.socket(self.family, socket.SOCK_DGRAM) as probe:
            probe.connect(self.address)  # This only chooses a route.
            return probe.getsockname()[0] in (self.address[0], "127.0.0.1")
        return False


def lock_path(name: str) -> str:
    if not isinstance(name, str) or not 1 <= len(name.encode()) <= 255 or min(name) < " ":
        raise ValueError(f"the name {name!r:.80} is invalid: "
                         "use a str of 1 to 255 bytes without control characters")
    return "/v1/locks/" + quote(name, safe="").replace(".", "%2E")


class Agents:
    """The agents of one cluster. It holds no connection and no mutex, so it survives a fork."""

    def __init__(self, api: str, token: str, token_file: str, ca_file: str) -> None:
        if "@" in api:  # The other errors quote the address.
            raise ValueError("the agent's address must not contain a user or a password: "
                             "use an API token instead")
        self._hosts: list[tuple[str, int]] = []
        schemes = set()
        for item in api.split(","):
            match = ADDRESS.fullmatch(item.strip())
            if not match or int(match[4]) > 65535:
                raise ValueError(f"the agent's address {item!r} must have the form host:port "
                                 "or https://host:port, like 127.0.0.1:7980")
            schemes.add(match[1] or ("https" if ca_file else "http"))
            self._hosts.append((match[2] or match[3] or "127.0.0.1", int(match[4])))
        if len(schemes) > 1:
            raise ValueError(f"only some of the addresses {api!r} use TLS, so the API token would "
                             "be sent unencrypted: write https:// before each one")
        self._secure = "https" in schemes
        self._token = token
        self._token_file = token_file
        self._ca_file = ca_file
        self._load_credentials()
        self._responded = False
        self._failed_at: dict[Agent, float] = {}

    def _load_credentials(self) -> None:
        token = self._token
        if self._token_file:
            with open(self._token_file, encoding="utf-8") as file:
                lines = [line.strip() for line in file.read(MAX_RESPONSE_BYTES).splitlines()]
            token = next((line for line in lines if line and not line.startswith("#")), "")
        if (token or self._token_file) and not re.fullmatch(r"[!-~]{1,2048}", token):
            raise ValueError("the API token is empty or invalid: create one with dmutex keygen")
        self._token = token
        try:
            cafile = self._ca_file or None
            self._tls = ssl.create_default_context(cafile=cafile) if self._secure else None
        except OSError as error:
            raise ValueError(f"cannot read the CA in {self._ca_file}: {error}") from None

    def _ranked(self) -> list[Agent]:
        """Look up the agents. Local ones come first, and those that have failed come last."""
        found = set()
        for host, port in self._hosts:
            with contextlib.suppress(OSError):
                for family, *_, address in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM):
                    found.add(Agent(host, port, family, address))
        failed = {a: t for a, t in self._failed_at.copy().items() if now() - t < FAILURE_MEMORY}
        self._failed_at = failed
        order = sorted(found, key=lambda a: (a in failed, not a.is_local(), os.urandom(4)))
        return order[:MAX_AGENTS]

    def try_each(
        self, use: Callable[[Agent, bool], T], patience: float | None, pause: Callable[[], object]
    ) -> T:
        """Call use(agent, there_are_others) until an agent is available, and return the result.

        Each agent is tried at least once. Further rounds follow until the patience has passed.
        """
        began = now()
        warned = False
        while True:
            agents = self._ranked()
            errors = []
            for agent in agents:
                try:
                    return use(agent, len(agents) > 1)
                except UnavailableError as error:
                    self._failed_at[agent] = now()
                    errors.append(error)
            unresolved = UnavailableError(f"cannot resolve the agent's host {self._hosts[0][0]}: "
                                          "check the address in DMUTEX_API", "unreachable")
            best = min([*errors, unresolved], key=lambda error: error.code == "unreachable")
            limit = math.inf if patience is None else patience
            if limit > MAX_WAIT and not self._responded:
                limit = STARTUP_PATIENCE
            left = limit - (now() - began)
            may_pause = left > 1.5 * TOO_SLOW_PAUSE
            if left <= 0 or (best.code == "too_slow" and not may_pause):
                raise best
            if not warned and now() - began > 2 * STARTUP_PATIENCE:
                log.warning("still retrying: %s", best)
                warned = True
            steps = 10 if best.code == "overloaded" else 2
            if may_pause and any(error.code == "too_slow" for error in errors):
                steps = round(TOO_SLOW_PAUSE / STEP)
            for _ in range(steps):
                pause()

    def get(self, target: str, patience: float | None = 1) -> dict[str, Any]:
        """Make a call that needs no lease, at any agent."""

        def use(agent: Agent, several: bool) -> dict[str, Any]:
            return self.call(agent, "GET " + target, None, Stopwatch().after(POLL_TIMEOUT))

        return self.try_each(use, patience, lambda: time.sleep(STEP))

    def call(
        self, agent: Agent, request: str, body: object, give_up: Callable[[], bool],
        headers: str = "",
    ) -> dict[str, Any]:
        """Send a request such as "GET /path", and return the response or raise its error.

        The call fails as soon as give_up() is true. A response with status 202 is returned.
        """
        try:
            return self._call(agent, request, body, give_up, headers)
        except LockError as error:
            if error.code not in ("unauthorized", "permission_denied", "tls"):
                raise
        # The files may have been replaced. A rejected request has had no effect.
        with contextlib.suppress(OSError, ValueError):
            self._load_credentials()
        return self._call(agent, request, body, give_up, headers)

    def _call(
        self, agent: Agent, request: str, body: object, give_up: Callable[[], bool], headers: str
    ) -> dict[str, Any]:
        content = "" if body is None else json.dumps(body)
        if self._token:
            headers += f"Authorization: Bearer {self._token}\r\n"
        # With HTTP/1.0, the response is not chunked, and ends with the connection.
        text = (f"{request} HTTP/1.0\r\nHost: {agent}\r\n{headers}"
                f"Content-Length: {len(content)}\r\n\r\n{content}")
        try:
            raw = _exchange(agent, self._tls, text.encode(), give_up)
        except ssl.SSLCertVerificationError as error:
            raise UnavailableError(f"cannot verify the agent at {agent} ({error.verify_message}): "
                                   "check DMUTEX_API and DMUTEX_API_CA_FILE", "tls") from None
        except OSError as error:
            if getattr(error, "reason", "") == "WRONG_VERSION_NUMBER":
                raise UnavailableError(f"the agent at {agent} does not use TLS: "
                                       "write its address as http://host:port", "tls") from None
            code = "timeout" if isinstance(error, socket.timeout) else "unreachable"
            raise UnavailableError(f"no agent answers at {agent} ({error}): start one, "
                                   "or set DMUTEX_API to its address", code) from None
        status, response = _parse(agent, raw)
        self._responded = True
        if status in (200, 202):
            return response
        raise _error_of(response)


def _exchange(
    agent: Agent, tls: ssl.SSLContext | None, request: bytes, give_up: Callable[[], bool]
) -> bytes:
    """Return the raw response. Unlike a socket's timeout, give_up also limits a slow sender."""

    def finish(operation: Callable[[], T]) -> T:
        while not give_up():
            with contextlib.suppress(socket.timeout):
                return operation()
        raise socket.timeout("timed out")

    with contextlib.ExitStack() as stack:
        conn = stack.enter_context(socket.socket(agent.family))
        conn.settimeout(STEP)
        if sys.platform == "linux":
            with contextlib.suppress(OSError):
                conn.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, SEGMENT_SIZE)
        try:
            conn.connect(agent.address)
        except socket.timeout:
            finish(lambda: conn.send(b""))  # This succeeds once the connection is established.
        if tls:
            conn.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            secure = tls.wrap_socket(conn, False, False, server_hostname=agent.host)
            conn = stack.enter_context(secure)
            finish(secure.do_handshake)
        while request:
            request = request[finish(lambda: conn.send(request)):]
        response = b""
        while len(response) < MAX_RESPONSE_BYTES and (part := finish(lambda: conn.recv(1 << 16))):
            response += part
    return response


def _parse(agent: Agent, raw: bytes) -> tuple[int, dict[str, Any]]:
    head, _, content = raw.partition(b"\r\n\r\n")
    with contextlib.suppress(ValueError, RecursionError):
        status = int(head[9:12])
        response = json.loads(content)
        if isinstance(response, dict) and (status == 200 or "code" in response):
            return status, response
    if b"HTTPS server" in content:
        raise UnavailableError(f"the agent at {agent} requires TLS: "
                               "write its address as https://host:port", "tls")
    raise UnavailableError(f"the response from {agent} is incomplete or not from an agent "
                           f"({raw[:40]!r}): check the address in DMUTEX_API", "unreachable")


def _error_of(response: dict[str, Any]) -> LockError:
    code = response["code"]
    message = response.get("message", code).removeprefix("dmutex: ")
    if code == "not_held":
        return LockNotOwnedError(message, code, response.get("reason", ""))
    if code == "busy":
        return LockTimeoutError(message, code)
    return (UnavailableError if code in TEMPORARY_CODES else LockError)(message, code)
