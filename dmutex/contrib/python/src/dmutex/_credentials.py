"""The API token, and the certificates that verify the agents."""

from __future__ import annotations

import contextlib
import re
import ssl
from typing import NamedTuple

from ._connection import MAX_RESPONSE_BYTES
from ._loop import Limit

TOKEN_REFUSALS = ("unauthorized", "permission_denied")
VERIFY_PARTIAL_CHAIN = 0x80000  # Python 3.9 lacks the name of this flag.


class Credentials(NamedTuple):
    token: str
    tls: ssl.SSLContext | None


class Pass:
    """The API token that an agent has accepted for one request and its lease."""

    def __init__(self, token: str | None = None) -> None:
        self.token = token


class CredentialFiles:
    """Follows the files of the credentials."""

    def __init__(self, token: str, token_file: str, ca_file: str, secure: bool) -> None:
        self._token = token
        self._token_file = token_file
        self._ca_file = ca_file
        self._secure = secure
        self.latest = self._read()

    async def reload(self, limit: Limit) -> Credentials:
        """A file may be missing while it is replaced, so its previous content then remains in use."""
        with contextlib.suppress(OSError, ValueError):
            self.latest = await limit.offload(self._read)
        return self.latest

    def _read(self) -> Credentials:
        return Credentials(self._read_token(), self._read_trust() if self._secure else None)

    def _read_token(self) -> str:
        token = self._token
        if self._token_file:
            with open(self._token_file, encoding="utf-8-sig") as file:
                lines = [line.strip() for line in file.read(MAX_RESPONSE_BYTES).splitlines()]
            token = next((line for line in lines if line and not line.startswith("#")), "")
        if (token or self._token_file) and not re.fullmatch(r"[!-~]{1,2048}", token):
            raise ValueError("the API token is empty or invalid: create one with dmutex keygen")
        return token

    def _read_trust(self) -> ssl.SSLContext:
        """Trust what the dmutex command trusts: any certificate of the CA file, or else the system's store."""
        try:
            context = ssl.create_default_context(cafile=self._ca_file or None)
        except OSError as error:
            raise ValueError(f"cannot read the CA in {self._ca_file}: {error}") from None
        flags = (context.verify_flags | VERIFY_PARTIAL_CHAIN) & ~ssl.VERIFY_X509_STRICT
        context.verify_flags = ssl.VerifyFlags(flags)
        # A flooded agent serves such a handshake before those of other programs.
        context.set_alpn_protocols(["http/1.1", "dmutex-client"])
        return context
