"""HTTP on a non-blocking socket."""

from __future__ import annotations

import _socket
import contextlib
import copy
import functools
import os
import re
import socket
import ssl
import sys
from collections.abc import Callable
from typing import Any, NamedTuple, TypeVar

from ._local import check_path, default_socket
from ._loop import READ, WRITE, Limit, Loop, Task
from ._waiting import now

T = TypeVar("T")

MAX_RESPONSE_BYTES = 1 << 20
SEGMENT_SIZE = 1200  # Some tunnels silently drop larger TCP segments.
CONNECT_STEP = 0.5  # How much of its time a call loses if the interpreter pauses while it connects.
MAX_IDLE = 32  # How many idle connections a process keeps.
IDLE_TIME = 2.0  # How long it keeps each of them, and so the background thread.

CHUNKED = re.compile(rb"\r\ntransfer-encoding: *chunked", re.IGNORECASE)
CHUNK_SIZE = re.compile(rb"([0-9A-Fa-f]{1,8})[^\r\n]*\r\n")
LAST_RESPONSE = re.compile(rb"^HTTP/1\.0|\r\nconnection: *close", re.IGNORECASE)
CONTENT_LENGTH = re.compile(rb"\r\ncontent-length: *(\d{1,9})\b", re.IGNORECASE)
AGENT_NAME = re.compile(rb"\r\nagent-name: *(\S+)", re.IGNORECASE)


class Agent(NamedTuple):
    """A socket, or one IP address of a host.

    A lease keeps its agent, whatever the name server says later. The host of a socket is its path,
    or is empty for the default socket, which each connection chooses anew.
    """

    host: str
    port: int
    family: int
    address: Any
    is_local: bool
    authority: str = "localhost"  # The Host header. It has a port only if the address has one.
    prefix: str = ""  # The escaped path under which a gateway serves the API.

    @property
    def is_socket(self) -> bool:
        return self.address is None

    def __str__(self) -> str:
        if self.is_socket:
            return self.host or default_socket()
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}{self.prefix}"


class _Pool(Task):
    """The idle connections of a process. A free lock thus opens none, and starts no thread."""

    def __init__(self) -> None:
        super().__init__()
        self.idle: dict[Connection, float] = {}  # Each value says when it closes, oldest first.
        self.loop.add(self, self._main())

    async def _main(self) -> None:
        try:
            while self.idle:
                oldest = next(iter(self.idle))
                if self.idle[oldest] <= now():
                    del self.idle[oldest]
                    oldest.close()
                else:
                    await self.after(self.idle[oldest] - now()).sleep()
        finally:
            self.loop.pool = None
            for connection in self.idle:
                connection.close()


class Connection:
    """A connection to an agent. When it is needed, it takes an idle socket or opens one.

    It stays open between calls, because each system call may have to wait for the GIL.
    """

    def __init__(self, loop: Loop, agent: Agent, reuses: bool = True) -> None:
        self.agent = agent
        self.responder = b""  # The name of the agent that has answered the latest call, if any.
        self._loop = loop
        self._reuses = reuses
        self._socket: _socket.socket | None = None
        self._context: ssl.SSLContext | None = None
        self._tls: ssl.SSLObject | None = None

    def close(self) -> None:
        if sock := self._socket:
            self._socket = self._tls = None
            with contextlib.suppress(OSError):
                sock.close()
            self._loop.sockets.discard(sock)

    def park(self) -> None:
        """Leave the socket to the next call of this process."""
        if self._socket:
            pool = self._loop.pool = self._loop.pool or _Pool()
            if len(pool.idle) < MAX_IDLE:
                pool.idle[copy.copy(self)] = now() + IDLE_TIME
                self._socket = self._tls = None
        self.close()

    def _take_idle(self, tls: ssl.SSLContext | None) -> bool:
        idle = self._loop.pool.idle if self._loop.pool and self._reuses else {}
        for other in reversed(idle):
            if other.agent == self.agent and other._context is tls and idle[other] > now():
                del idle[other]
                vars(self).update(vars(other), responder=b"")
                return True
        return False

    async def exchange(self, tls: ssl.SSLContext | None, request: bytes, limit: Limit) -> bytes:
        """Return the head and the decoded body of a response. After an error, the caller must close."""
        self.responder = b""
        if limit.is_over():
            raise socket.timeout("timed out")
        if not self._socket and self._take_idle(tls):
            with contextlib.suppress(ConnectionError):
                if response := await self._round_trip(request, limit):
                    return response
            self.close()  # The agent has closed it meanwhile, and every call may be repeated.
        if not self._socket:
            self._limit = limit.in_steps(CONNECT_STEP)
            self._context = tls
            await self._open(tls)
        return await self._round_trip(request, limit)

    async def _round_trip(self, request: bytes, limit: Limit) -> bytes:
        self._limit = limit
        if self._tls:
            await self._drive_tls(functools.partial(self._tls.write, request))
        else:
            await self._send(request)
        response = b""
        while len(response) < MAX_RESPONSE_BYTES and (part := await self._read()):
            response += part
            head, separator, content = response.partition(b"\r\n\r\n")
            if separator and (name := AGENT_NAME.search(head)):
                self.responder = name[1]
            if separator and (body := _complete_body(head, content)) is not None:
                if LAST_RESPONSE.search(head):
                    self.close()
                del self._limit  # An idle connection must keep no task alive.
                return head + separator + body
        self.close()
        return response

    async def _open(self, tls: ssl.SSLContext | None) -> None:
        sock = self._socket = _socket.socket(self.agent.family)
        self._loop.sockets.add(sock)
        sock.setblocking(False)
        if self.agent.is_socket:  # This succeeds or fails at once.
            check_path(path := str(self.agent))
            sock.connect(path)
            return
        if sys.platform == "linux":
            with contextlib.suppress(OSError):
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, SEGMENT_SIZE)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with contextlib.suppress(BlockingIOError):
            sock.connect(self.agent.address)
        await self._ready(WRITE)
        if code := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(code, os.strerror(code))
        if tls:
            self._incoming = ssl.MemoryBIO()
            self._outgoing = ssl.MemoryBIO()
            name: Any = self.agent.host.encode()  # A str would import a codec in this thread.
            self._tls = tls.wrap_bio(self._incoming, self._outgoing, server_hostname=name)
            await self._drive_tls(self._tls.do_handshake)

    async def _read(self) -> bytes:
        if self._tls:
            with contextlib.suppress(ssl.SSLEOFError, ssl.SSLZeroReturnError):
                return await self._drive_tls(functools.partial(self._tls.read, 1 << 16))
            return b""
        return await self._receive()

    async def _drive_tls(self, operation: Callable[[], T]) -> T:
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                result = operation()
                await self._send(self._outgoing.read())
                return result
            await self._send(self._outgoing.read())
            if data := await self._receive():
                self._incoming.write(data)
            else:
                self._incoming.write_eof()

    async def _send(self, data: bytes) -> None:
        assert self._socket
        while data:
            try:
                data = data[self._socket.send(data):]
            except BlockingIOError:
                await self._ready(WRITE)

    async def _receive(self) -> bytes:
        assert self._socket
        while True:
            await self._ready(READ)
            with contextlib.suppress(BlockingIOError):
                return self._socket.recv(1 << 16)

    async def _ready(self, events: int) -> None:
        assert self._socket
        if not await self._limit.sleep(self._socket.fileno(), events):
            raise socket.timeout("timed out")


def _complete_body(head: bytes, content: bytes) -> bytes | None:
    """Return the body of a response, or None if more of it may follow."""
    if not CHUNKED.search(head):
        length = CONTENT_LENGTH.search(head)
        return content if length and len(content) >= int(length[1]) else None
    chunks: list[bytes] = []
    at = 0
    while content.endswith(b"\r\n\r\n") and (line := CHUNK_SIZE.match(content, at)):
        if not (size := int(line[1], 16)):
            return b"".join(chunks)
        chunks.append(content[line.end():line.end() + size])
        at = line.end() + size + 2
    return None
