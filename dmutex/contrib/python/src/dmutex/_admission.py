"""Keeps a process from sending more new requests than an agent can serve.

Even a request that the agent refuses costs it a connection and CPU time. Only the background thread
uses this module.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from ._loop import Task
from ._waiting import now

FIRST_LIMIT = 32  # The limit after a pause. It also applies until calls wait for late answers.
MIN_LIMIT = 4
FEW_CALLS = 8  # So many calls may keep their places while they wait behind a holder.
MAX_DELAY = 0.25  # How much a prompt answer may exceed the fastest one. It covers a lost packet.
MAX_ROUND_TRIP = 1.0  # The longest answer that may be attributed to the route.
ROUTE_GROWTH = 0.025  # By how many seconds per second a route is assumed to become longer.
PAUSE = 2.0  # After this time without calls, the limit is outdated.


class Admission:
    """Limits the requests that await their first answer from one agent.

    The limit grows with each prompt answer, and shrinks with each late one while other calls wait.
    """

    def __init__(self) -> None:
        self.answered_at = -math.inf  # When a call has last had its answer.
        self._limit = float(FIRST_LIMIT)
        self._growth = 1.0
        self._fastest = MAX_ROUND_TRIP
        self._left_at = -math.inf  # When a call has last left.
        self._admitted: set[Task] = set()
        self._waiting: dict[Task, Callable[[], bool]] = {}  # Each value says whether time is left.

    def is_crowded(self) -> bool:
        """Report whether a call must give up its place as soon as it waits behind a holder."""
        return len(self._admitted) > FEW_CALLS or bool(self._waiting)

    async def enter(self, task: Task, seconds: float, has_time: Callable[[], bool]) -> bool:
        """Wait until the task is admitted or dismissed. If it is admitted, it must leave."""
        if not self._admitted and now() - self._left_at > PAUSE:
            self._limit, self._growth = FIRST_LIMIT, 1
        self._waiting[task] = has_time
        try:
            self._admit_waiting()
            await task.after(seconds, lambda: task not in self._waiting or task.is_ending()).sleep()
        finally:
            self._waiting.pop(task, None)
        return task in self._admitted

    def leave(self, task: Task, took: float, patience: float, answered: bool) -> None:
        """Free the place of a call that has taken some seconds, and could wait for patience."""
        if answered:
            self.answered_at = now()
            grown = self._fastest + ROUTE_GROWTH * (now() - self._left_at)
            self._fastest = min(took, grown, MAX_ROUND_TRIP)
        if took > self._fastest + min(MAX_DELAY, patience / 4):
            if self._waiting:
                self._limit = max(MIN_LIMIT, self._limit - 1)
                self._growth = 0.25
        elif answered and 2 * len(self._admitted) > self._limit:
            self._limit += self._growth
        self._left_at = now()
        self._admitted.remove(task)
        self._admit_waiting()

    def dismiss_waiting(self) -> None:
        """End all waits, because the agent is silent and another one may be available."""
        while self._waiting:
            self._waiting.popitem()[0].wake()

    def _admit_waiting(self) -> None:
        """Admit the oldest calls that have time for an answer, or else the newest ones."""
        while self._waiting and len(self._admitted) < self._limit:
            in_time = (task for task, has_time in self._waiting.items() if has_time())
            task = next(in_time, next(reversed(self._waiting)))
            del self._waiting[task]
            self._admitted.add(task)
            task.wake()
