"""Keeps the calls of asyncio tasks for a lock in their order.

They use different connections, so one could overtake another. The agent keeps the order of the
exclusive calls that it has queued, but not that between different kinds. Only the background thread
uses this module.
"""

from __future__ import annotations

import collections
import itertools

from ._loop import STEP, Task


class _Group:
    """Consecutive calls of one kind. They are sent when all earlier calls have ended."""

    def __init__(self, kind: str) -> None:
        self.kind = kind
        self.size = 0
        self.unqueued: collections.OrderedDict[Task, None] = collections.OrderedDict()

    def may_send(self, task: Task) -> bool:
        return self.kind != "exclusive" or next(iter(self.unqueued)) is task

    def wake(self) -> None:
        for task in itertools.islice(self.unqueued, 1 if self.kind == "exclusive" else None):
            task.wake()


class Ticket:
    """A call's place in the order. It must leave when the call has been granted, or has failed."""

    def __init__(self, task: Task, lock: object, kind: str) -> None:
        self._task = task
        self._lock = lock
        self._line: collections.deque[_Group] = task.loop.lines.setdefault(lock, collections.deque())
        if not self._line or self._line[-1].kind != kind:
            self._line.append(_Group(kind))
        self._group = self._line[-1]
        self._group.size += 1
        self._group.unqueued[task] = None

    async def await_turn(self, seconds: float) -> None:
        await self._task.after(max(seconds, STEP), self._may_go).sleep()

    def _may_go(self) -> bool:
        is_first = self._line[0] is self._group and self._group.may_send(self._task)
        return is_first or self._task.is_ending()

    def note_queued(self) -> None:
        if self._task in self._group.unqueued:
            del self._group.unqueued[self._task]
            if self._group.kind == "exclusive":
                self._group.wake()

    def leave(self) -> None:
        self.note_queued()
        self._group.size -= 1
        if self._line[0].size:
            return
        while self._line and not self._line[0].size:
            self._line.popleft()
        if self._line:
            self._line[0].wake()
        else:
            del self._task.loop.lines[self._lock]
