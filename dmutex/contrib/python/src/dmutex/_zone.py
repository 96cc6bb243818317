"""The time zones of this process."""

from __future__ import annotations

import contextlib
import os
import zoneinfo
from datetime import datetime

from ._errors import LockError


def with_zone(period: str) -> str:
    """Append the machine's time zone, so that a day with a change of the clock is one period."""
    if len(period.split()) not in (1, 5) or period.lower() == "ever":  # A cron expression has five fields.
        return period
    variable = os.environ.get("TZ", "").lstrip(":")
    try:
        zone = (variable or os.readlink("/etc/localtime")).rpartition("zoneinfo/")[2]
        rules = zoneinfo.ZoneInfo(zone)
    except (OSError, ValueError, LookupError):
        if variable in ("", "UTC") or _is_zone_file(variable):
            return period
        # The C library would silently take a misspelled zone for UTC.
        raise LockError(f"cannot load the time zone TZ={variable!r:.80}: "
                        "use a name such as UTC or Europe/Berlin", "bad_request") from None
    local = datetime.now().astimezone()
    return f"{period} {zone}" if local.astimezone(rules).utcoffset() == local.utcoffset() else period


def _is_zone_file(path: str) -> bool:
    if not (os.path.isabs(path) and os.path.isfile(path)):
        return False
    with contextlib.suppress(OSError), open(path, "rb") as file:
        return file.read(4) == b"TZif"
    return False


def scheduler_zones(period: str) -> list[str]:
    """Return the other time zones in which cron may have read the schedule of this process."""
    zones = [os.environ.get("CRON_TZ", "").lstrip(":")]
    with contextlib.suppress(OSError):
        zones.append(os.readlink("/etc/localtime").rpartition("zoneinfo/")[2])
    return [zone for zone in zones if zone and period.lower() != "ever" and zone not in period.split()]
