"""How "dmutex locks" identifies this process."""

from __future__ import annotations

import contextlib
import functools
import os
import sys

MAX_LABEL_BYTES = 128


def program_name() -> str:
    """Return the name of the script or module. Labels are public, and any argument may be a secret."""
    main = sys.modules.get("__main__")  # Unlike sys.argv, a program does not edit it.
    spec = getattr(main, "__spec__", None)
    module = spec.name.removesuffix(".__main__") if spec else "__main__"
    script = getattr(main, "__file__", None)
    path = (sys.executable or "python") if script in (None, "<stdin>") else str(script)
    name = os.path.basename(path) if module == "__main__" else module
    printable = "".join(filter(str.isprintable, name))
    return printable.encode()[:MAX_LABEL_BYTES].decode(errors="ignore")


@functools.lru_cache(maxsize=1)
def describe_process(pid: int) -> dict[str, int]:
    """Return the field process of an acquire call. Without a start time, the agent only shows it."""
    with contextlib.suppress(OSError):
        return {"pid": pid, "namespace": os.stat("/proc/self/ns/pid").st_ino}
    return {"pid": pid}
