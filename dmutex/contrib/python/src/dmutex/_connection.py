"""HTTP on a non-blocking socket."""

from __future__ import annotations

import _socket
import contextlib
import functools
import os
import re
import socket
import ssl
import sys
from collections.abc import Callable
from typing import Any, NamedTuple, TypeVar

from ._local import check_path, default_socket
from ._loop import READ, WRITE, Limit, Loop

T = TypeVar("T")

MAX_RESPONSE_BYTES = 1 << 20
SEGMENT_SIZE = 1200  # Some tunnels silently drop larger TCP segments.
CONNECT_STEP = 0.5  # How much of its time a call loses if the interpreter pauses while it connects.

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


class Connection:
    """A connection to an agent, which opens when it is needed.

    It stays open between calls, because each system call may have to wait for the GIL.
    """

    def __init__(self, loop: Loop, agent: Agent) -> None:
        self.agent = agent
        self.responder = b""  # The name of the agent that has answered the latest call, if any.
        self._loop = loop
        self._socket: _socket.socket | None = None
        self._tls: ssl.SSLObject | None = None

    def close(self) -> None:
        if sock := self._socket:
            self._socket = self._tls = None
            with contextlib.suppress(OSError):
                sock.close()
            self._loop.sockets.discard(sock)

    async def exchange(self, tls: ssl.SSLContext | None, request: bytes, limit: Limit) -> bytes:
        """Return the raw response to an HTTP/1.0 request. After an error, the caller must close."""
        self.responder = b""
        if limit.is_over():
            raise socket.timeout("timed out")
        if not self._socket:
            self._limit = limit.in_steps(CONNECT_STEP)
            await self._open(tls)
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
            length = CONTENT_LENGTH.search(head)
            if separator and length and len(content) >= int(length[1]):
                if b"\r\nconnection: keep-alive" in head.lower():
                    return response
                break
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
