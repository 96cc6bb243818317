"""The addresses of the agents, and single HTTP calls."""

from __future__ import annotations

import _socket
import contextlib
import ipaddress
import json
import math
import os
import re
import socket
import ssl
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple, TypeVar
from urllib.parse import quote

from ._connection import Agent, Connection
from ._credentials import TOKEN_REFUSALS, CredentialFiles, Credentials, Pass
from ._errors import (
    LoadBalancerError, LockError, LockNotOwnedError, LockTimeoutError, UnavailableError,
    is_broken_link, silence_error,
)
from ._local import HAS_SOCKETS, explain, parse_socket
from ._loop import STEP, Limit, Task, run
from ._waiting import now

T = TypeVar("T")

MAX_AGENTS = 64
FAILURE_MEMORY = 30.0  # How long an agent that has failed is tried last.
STARTUP_PATIENCE = 2.0  # If no agent has ever responded, the address may be wrong.
MAX_RETRY_PAUSE = 2.0
TOO_SLOW_PAUSE = 10.0  # How long a caller that could not keep a lease leaves the lock to others.
SHORT_POLL = 1.0  # How long an agent delays its response to a call that also checks its health.
LONG_POLL = 15.0  # How long it delays other responses. It cannot notice a frozen waiter meanwhile.
POLL_SLACK = 2.0  # How late the response to a poll may be.
POLL_TIMEOUT = SHORT_POLL + POLL_SLACK
MAX_WAIT = 86400.0  # The longest wait that an agent accepts. Each call restarts it.
BALANCER_PROBES = 8  # The number of calls that test whether an address has several agents.

DEFAULT_API = "" if HAS_SOCKETS else "127.0.0.1:7980"  # The empty string is the default socket.
ADDRESS = re.compile(
    r"(?:(?P<scheme>https?)://)?"
    r"(?P<authority>(?P<host>\[[\w:.%]+\]|[\w.-]*)(?::(?P<port>\d{1,5}))?)"
    r"(?P<prefix>(?:/(?:[\w.~!$&'()*+;=:-]|%[0-9A-Fa-f]{2})+)*)/?", re.ASCII)
DEFAULT_PORTS = {"http": 80, "https": 443}
TEMPORARY_CODES = ("closed", "config_mismatch", "internal", "no_quorum", "overloaded")


def lock_path(name: str) -> str:
    if not isinstance(name, str) or not 1 <= len(name.encode()) <= 255 or min(name) < " ":
        raise ValueError(f"the name {name!r:.80} is invalid: "
                         "use a str of 1 to 255 bytes without control characters")
    return "/v1/locks/" + quote(name, safe="").replace(".", "%2E")


def check_name(name: str, response: dict[str, Any]) -> None:
    """Raise LockError if a response is about another lock than the requested one."""
    if response.get("lock", name) != name:
        raise LockError(f"a proxy has changed the lock name {name!r} to {response['lock']!r}: "
                        "make it pass the path without decoding it", "bad_request")


def needs_watching(agent: Agent, several: bool) -> bool:
    """Report whether short polls are useful. A local agent's death closes its connections."""
    return several or not agent.is_local


class _Address(NamedTuple):
    """An address that is not a socket. Its host may be a name that stands for several agents."""

    scheme: str  # It is empty if the address has none.
    host: str
    port: int
    authority: str
    prefix: str


def _parse_address(item: str) -> _Address:
    """Parse an address. Only one with a scheme may omit its port or have a path."""
    if match := ADDRESS.fullmatch(item):
        scheme, authority, host, port, prefix = match.groups("")
        is_complete = authority if scheme else port and not prefix
        if is_complete and int(port or 0) <= 65535:
            if not host:
                host = "127.0.0.1"
                authority = host + authority
            number = int(port or DEFAULT_PORTS[scheme])
            return _Address(scheme, host.strip("[]"), number, authority, prefix)
    raise ValueError(f"the agent's address {item!r} must have the form host:port "
                     "or https://host[:port][/path], or be the absolute path of a socket")


def _is_loopback(host: str) -> bool:
    """Report whether a host is an IP address that only reaches this machine, unlike "localhost"."""
    with contextlib.suppress(ValueError):
        ip = ipaddress.ip_address(host)
        return ip.is_loopback or ip.is_unspecified
    return False


class Agents:
    """The agents of one cluster. It holds no connection and no mutex, so it survives a fork."""

    def __init__(self, api: str, token: str, token_file: str, ca_file: str) -> None:
        items = [item.strip() for item in (api or DEFAULT_API).split(",")]
        paths = [parse_socket(item) for item in items if item.startswith("/")]
        ports = [item for item in items if not item.startswith("/")]
        if items == [""]:
            paths, ports = [""], []
        if "@" in "".join(ports):  # The other errors quote the address.
            raise ValueError("the agent's address must not contain a user or a password: "
                             "use an API token instead")
        self._sockets = {Agent(path, 0, socket.AF_UNIX, None, True) for path in paths}
        self._hosts = [_parse_address(item) for item in ports]
        schemes = {h.scheme or ("https" if ca_file else "http") for h in self._hosts}
        if len(schemes) > 1:
            raise ValueError(f"only some of the addresses {api!r} use TLS, so the API token would "
                             "be sent unencrypted: write https:// before each one")
        self._secure = "https" in schemes
        for h in self._hosts if (token or token_file) and not self._secure else ():
            if not h.scheme and not _is_loopback(h.host):
                raise ValueError(f"the API token would be sent unencrypted to {h.authority}: "
                                 f"write https://{h.authority}, or http://{h.authority} "
                                 "if you trust that network and all users of that machine")
        self.files = CredentialFiles(token, token_file, ca_file, self._secure)
        # During a rotation, an agent may lag behind the files and the other agents.
        self._accepted: dict[Agent, Credentials] = {}
        self._fixed: set[Agent] = set()  # The agents, if no name server is needed to find them.
        with contextlib.suppress(OSError):
            self._fixed = self._with_sockets(
                {a for h in self._hosts for a in _resolve(h, socket.AI_NUMERICHOST)})
        self.responded_at = -math.inf  # When any agent last responded.
        self._failed_at: dict[Agent, float] = {}
        self._checked: set[Agent] = set()  # The addresses at which check_once has found one agent.
        self._names: dict[Agent, bytes] = {}  # The node that has last responded at each address.
        # For each address, the node that has last responded to a probe, and how often that has changed.
        self._probed: dict[Agent, tuple[bytes, int]] = {}

    def _look_up(self) -> set[Agent]:
        found = set()
        for host in self._hosts:
            with contextlib.suppress(OSError):
                found.update(_resolve(host))
        return self._with_sockets(found)

    def _with_sockets(self, ports: set[Agent]) -> set[Agent]:
        """Add the sockets. They replace this machine's ports, which any of its users could take."""
        return self._sockets | {a for a in ports if not (self._sockets and a.is_local)}

    async def _ranked(self, task: Task, seconds: float) -> list[Agent]:
        """Look up the agents. Local ones come first, and those that have failed come last."""
        try:
            found = self._fixed or await task.after(seconds, task.is_ending).offload(self._look_up)
        except TimeoutError:
            task.raise_if_canceled()
            raise UnavailableError(f"the name server has not resolved {self._hosts[0].host} "
                                   "in time: check it, or set DMUTEX_API to an IP address",
                                   "no_agent") from None
        failed = {a: t for a, t in self._failed_at.items() if now() - t < FAILURE_MEMORY}
        self._failed_at = failed
        order = sorted(found, key=lambda a: (a in failed, not a.is_local, os.urandom(4)))
        for agent in order[:MAX_AGENTS]:
            self._accepted.setdefault(agent, self.files.latest)
        return order[:MAX_AGENTS]

    async def try_each(
        self, task: Task, use: Callable[[Agent, bool], Awaitable[T]],
        deadline: Callable[[], float],
    ) -> T:
        """Call use(agent, there_are_others) until an agent is available, and return the result.

        Each agent is tried at least once. Further rounds follow until deadline(), which is a
        reading of now(), and may move. With an infinite deadline, the call still fails if no agent
        has ever responded, because the address may be wrong.
        """
        began = now()
        warned = False
        pause = 0.0
        while True:
            round_began = now()
            agents = await self._ranked(task, max(deadline() - now(), POLL_SLACK))
            errors = []
            for agent in agents:
                try:
                    return await use(agent, len(agents) > 1)
                except UnavailableError as error:
                    task.raise_if_canceled()
                    if error._is_final:
                        raise
                    self._failed_at[agent] = now()
                    errors.append(error)
            if not errors:
                errors.append(UnavailableError(
                    f"cannot resolve the agent's host {self._hosts[0].host}: "
                    "check the address in DMUTEX_API", "no_agent"))
            best = min(errors, key=is_broken_link)
            may_be_wrong = math.isinf(deadline()) and math.isinf(self.responded_at)
            left = (began + STARTUP_PATIENCE if may_be_wrong else deadline()) - now()
            may_pause = left > 1.5 * TOO_SLOW_PAUSE
            if left <= 0 or (best.code == "too_slow" and not may_pause):
                raise best
            if not warned and now() - began > 2 * STARTUP_PATIENCE:
                task.warn(f"still retrying: {best}")
                warned = True
            shortest = 10 * STEP if best.code == "overloaded" else 2 * STEP
            failed_at_once = now() - round_began < SHORT_POLL
            pause = max(shortest, min(1.25 * pause, MAX_RETRY_PAUSE) if failed_at_once else 0)
            too_slow = may_pause and any(error.code == "too_slow" for error in errors)
            await task.pause(TOO_SLOW_PAUSE if too_slow else min(pause, left))

    def get(self, target: str, index: str | None = None) -> dict[str, Any]:
        """Make a call that needs no lease, at any agent. With an index, poll until that changes.

        The polls follow each other in the background thread, so they keep their connection.
        """
        waits = index is not None

        async def main(task: Task) -> dict[str, Any]:
            async def use(agent: Agent, several: bool) -> dict[str, Any]:
                poll = LONG_POLL if waits and not needs_watching(agent, several) else SHORT_POLL
                wait = poll - now() % poll  # The polls of all watches share their wakeups.
                query = f"?index={index}&wait_ms={math.ceil(wait * 1000)}" if waits else ""
                limit = task.after(poll + POLL_SLACK, task.is_ending)
                connection = Connection(task.loop, agent)
                try:
                    return await self.call(connection, f"GET {target}{query}", None, limit)
                finally:
                    connection.park()

            deadline = math.inf if waits else now() + 1
            while True:
                response = await self.try_each(task, use, lambda: deadline)
                if not waits or response["index"] != index:
                    return response

        return run(main)

    def name_at(self, agent: Agent) -> bytes:
        """Return the node that has last responded at an address."""
        return self._names.get(agent, b"")

    async def check_once(self, agent: Agent, path: str, limit: Limit) -> None:
        """Raise LoadBalancerError if new connections reach several agents, unless that was checked."""
        if agent.is_socket or agent in self._checked:
            return
        for _ in range(2):
            probe = await self._probe(agent, f"{path}/renew", limit)
            await self.reject_balancer(probe, path, limit)
        if probe.responder and len(self._checked) < MAX_AGENTS:
            self._checked.add(agent)

    async def _probe(self, agent: Agent, target: str, limit: Limit) -> Connection:
        """Make a call on a new connection. The agent refuses it without a secret, but names itself."""
        with contextlib.closing(Connection(limit.task.loop, agent, reuses=False)) as probe:
            with contextlib.suppress(LockError):
                await self.call(probe, f"POST {target}", {}, limit)
        return probe

    async def reject_balancer(self, answered: Connection, path: str, limit: Limit) -> None:
        """Raise LoadBalancerError if the latest call for a lock reveals several agents.

        A new name starts the probes, during which the name must change twice more. One change
        proves nothing, because an agent may restart under a new name. The new name is recorded only
        after the last probe, so concurrent calls probe too. Their probes count as well, because two
        calls that take turns would each see only one agent.
        """
        agent = answered.agent
        name = answered.responder
        if not name:
            return
        if len(self._names) >= 2 * MAX_AGENTS and agent not in self._names:
            self._names.clear()  # Addresses leave as agents are replaced.
            self._probed.clear()
        if name == self._names.setdefault(agent, name):
            return
        baseline = 0  # The changes at this address that precede our probes.
        for i in range(BALANCER_PROBES):
            # A load balancer may choose the agent by the path, or once for each connection.
            probe = await self._probe(agent, f"{path}/{('renew', 'watch', 'release')[i % 3]}", limit)
            if not probe.responder:
                return
            previous, total = self._probed.get(agent, (b"", 0))
            total += probe.responder != previous
            self._probed[agent] = probe.responder, total
            if i == 0:
                baseline = total - (probe.responder != name)
            name = probe.responder
            if total - baseline >= 2:
                raise LoadBalancerError(
                    f"{agent} is a load balancer, but a lease must stay with one agent: "
                    "list the address of each agent instead, separated by commas", "bad_request")
        self._names[agent] = name

    async def call(
        self, connection: Connection, request: str, body: object, limit: Limit, headers: str = "",
        api_pass: Pass | None = None,
    ) -> dict[str, Any]:
        """Send a request such as "GET /path", and return the response or raise its error.

        The call fails as soon as the limit is over. A response with status 202 is returned. The token
        of api_pass is replaced only if the agent refuses it, and accepts another one.
        """
        api_pass = api_pass or Pass()
        while len(self._accepted) > 2 * MAX_AGENTS:  # Addresses leave as agents are replaced.
            del self._accepted[next(iter(self._accepted))]
        token, tls = self._accepted.setdefault(connection.agent, self.files.latest)
        token = token if api_pass.token is None else api_pass.token
        refusals: set[str] = set()
        while True:
            try:
                response = await self._call(connection, request, body, limit, headers, Credentials(token, tls))
                break
            except LockError as error:
                if error.code in refusals or error.code not in (*TOKEN_REFUSALS, "tls"):
                    raise
                refusals.add(error.code)  # A refused request has had no effect.
                latest = await self.files.reload(limit)
                token, tls = (token, latest.tls) if error.code == "tls" else (latest.token, tls)
        if refusals:
            self._accepted[connection.agent] = Credentials(token, tls)
        api_pass.token = token
        return response

    async def _call(
        self, connection: Connection, request: str, body: object, limit: Limit, headers: str,
        credentials: Credentials,
    ) -> dict[str, Any]:
        agent = connection.agent
        content = "" if body is None else json.dumps(body)
        if credentials.token:
            headers += f"Authorization: Bearer {credentials.token}\r\n"
        method, _, target = request.partition(" ")
        text = (f"{method} {agent.prefix}{target} HTTP/1.1\r\nHost: {agent.authority}\r\n{headers}"
                f"Content-Length: {len(content)}\r\n\r\n{content}")
        try:
            raw = await connection.exchange(credentials.tls, text.encode(), limit)
            status, response = _parse(agent, raw)
        except BaseException as error:
            connection.close()
            if isinstance(error, OSError):
                raise _unavailable(agent, error) from None
            raise
        self.responded_at = now()
        if status in (200, 202):
            return response
        failure = error_of(response)
        if isinstance(failure, UnavailableError):  # The agent may be about to stop.
            connection.close()
        raise failure


def _resolve(at: _Address, flags: int = 0) -> list[Agent]:
    found = _socket.getaddrinfo(at.host.encode(), at.port, 0, socket.SOCK_STREAM, 0, flags)
    return [Agent(at.host, at.port, family, address, _is_local(family, address), at.authority,
                  at.prefix)
            for family, *_, address in found]


def _is_local(family: int, address: Any) -> bool:
    with contextlib.suppress(OSError):
        with contextlib.closing(_socket.socket(family, socket.SOCK_DGRAM)) as probe:
            probe.connect(address)  # This only chooses a route.
            return probe.getsockname()[0] in (address[0], "127.0.0.1")
    return False


def _unavailable(agent: Agent, error: OSError) -> LockError:
    if agent.is_socket and (explained := explain(str(agent), error)):
        return explained
    if isinstance(error, ssl.SSLCertVerificationError):
        return UnavailableError(f"cannot verify the agent at {agent} ({error.verify_message}): "
                                "check DMUTEX_API and DMUTEX_API_CA_FILE", "tls")
    if getattr(error, "reason", "") == "WRONG_VERSION_NUMBER":
        return UnavailableError(f"the agent at {agent} does not use TLS: "
                                "write its address as http://host:port", "tls")
    message = f"no agent answers at {agent} ({error}): start one, or set DMUTEX_API to its address"
    return silence_error(message) if isinstance(error, socket.timeout) else UnavailableError(message, "no_agent")


def _parse(agent: Agent, raw: bytes) -> tuple[int, dict[str, Any]]:
    head, _, content = raw.partition(b"\r\n\r\n")
    status = 0
    response = None
    with contextlib.suppress(ValueError, RecursionError):
        status = int(head[9:12])
        response = json.loads(content)
    if isinstance(response, dict) and (status == 200 or isinstance(response.get("code"), str)):
        return status, response
    if status in (502, 504) or (status == 503 and response is None):  # An agent's 503 is JSON.
        line = head.splitlines()[0][9:49].decode("ascii", "replace")
        raise UnavailableError(f"no agent answers at {agent} (a proxy answered with {line!r}): "
                               "check the agent behind it", "no_agent")
    if b"HTTPS server" in content:
        raise UnavailableError(f"the agent at {agent} requires TLS: "
                               "write its address as https://host:port", "tls")
    raise UnavailableError(f"the response from {agent} is incomplete or not from an agent "
                           f"({raw[:40]!r}): check the address in DMUTEX_API", "no_agent")


def error_of(response: dict[str, Any]) -> LockError:
    code = response["code"]
    message = response.get("message", code)
    if code == "not_held":
        return LockNotOwnedError(message, code, response.get("reason", ""))
    if code == "busy":
        return LockTimeoutError(message, code)
    error = (UnavailableError if code in TEMPORARY_CODES else LockError)(message, code)
    error._warning = response.get("warning", "")
    error._is_final = response.get("reason") == "period_ended"
    return error
