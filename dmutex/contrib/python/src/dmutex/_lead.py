"""The campaign of a candidate for a leader's lock."""

from __future__ import annotations

from collections.abc import Callable

from ._errors import LockNotOwnedError, UnavailableError
from ._lease import Lease, run_work
from ._lock import Lock
from ._loop import Loop, log
from ._waiting import sleep

CAMPAIGN_PAUSE = 0.25  # The other candidates go first.


def campaign(lock: Lock, work: Callable[[Lease], object]) -> None:
    """Call work in each term, until it ends within its term or the interpreter exits."""
    warning = ""
    while not Loop.current().exiting:
        has_led = has_resigned = False
        try:
            with lock as lease:
                has_led = True
                try:
                    run_work(work, lease)
                finally:
                    has_resigned = not lease.step_down.is_set()
        except Exception as error:
            if has_resigned or not (has_led or isinstance(error, (LockNotOwnedError, UnavailableError))):
                raise
            if not has_led and str(error) != warning and not Loop.current().exiting:
                warning = str(error)
                log.warning("still campaigning: %s", error)
        if has_resigned:
            return
        sleep(CAMPAIGN_PAUSE)
