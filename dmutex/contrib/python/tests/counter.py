"""Increments the counter of TestPythonCounter in cmd/tests/acceptance, until it says to stop."""

import sys
import time
import urllib.error
import urllib.request

import dmutex

opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def call(path: str) -> str:
    with opener.open(f"{sys.argv[1]}/{path}") as response:
        return str(response.read().decode())


while call("running") == "true":
    try:
        with dmutex.lock("counter", timeout=5) as lease:
            count = int(call(f"read?token={lease.token}"))
            time.sleep(0.01)
            call(f"write?token={lease.token}&count={count + 1}&caller={sys.argv[2]}")
    except (dmutex.LockNotOwnedError, dmutex.LockTimeoutError, dmutex.UnavailableError):
        pass
    except urllib.error.HTTPError:
        pass  # The server has refused a stale token.
