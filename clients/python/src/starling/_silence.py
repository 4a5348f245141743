"""Decides when a node is silent, which node gets the hedge of a request, and when a silent node is probed.

- An attempt is late after several times the usual delay of its node. Reads and writes are judged separately, because a
  node with a hanging disk still answers gets.
- A node is stuck if it has answered nothing during a late attempt, or if two attempts are late. The second rule finds
  a hanging disk in a node that still forwards some writes.
- A stuck node is silent only if another node is not stuck. Otherwise the whole cluster is slow.
- Waiting is counted in ticks, so a pause of the client counts as one tick, however long it is.

Threads share this state without a lock, because a fork would copy a held lock. A lost update only skews an estimate.
"""

import math
import os
import time
from collections.abc import Iterable
from dataclasses import dataclass, field

# All times are in seconds.
TICK = 0.02
# An attempt is never late before this many ticks. A patience above one second raises the number in proportion.
MIN_TICKS = 4
USUAL_DELAYS = 4
PROBE_INTERVAL = 1.0
# Each answer earns its node this part of an extra request. A node without credit is left only after the patience.
CREDIT_PER_ANSWER = 0.015
MAX_CREDIT = 5.0


@dataclass(eq=False, slots=True)
class Attempt:
    node: str
    is_write: bool
    ticks: int = 0
    """The ticks since a byte of this attempt has moved."""
    quiet_ticks: int = 0
    """The ticks since the node has answered any request of this kind."""
    seen_answers: int = 0
    process: int = field(default_factory=os.getpid)


@dataclass
class _Traffic:
    """The reads or the writes of one node."""

    min_ticks: float
    usual_delay: float = 0.0
    answers: int = 0
    waiting: set[Attempt] = field(default_factory=set)

    @property
    def limit(self) -> float:
        """The ticks after which an attempt is late."""
        return max(self.min_ticks, USUAL_DELAYS * self.usual_delay / TICK)

    def note_delay(self, seconds: float) -> None:
        # Cap the sample, so that one stall does not hide the next.
        self.usual_delay += (min(seconds, self.limit * TICK) - self.usual_delay) / 8 if self.answers else seconds
        self.answers += 1

    def is_stuck(self, share_of_limit: float = 1.0) -> bool:
        ticks, process = self.limit * share_of_limit, os.getpid()
        late = [attempt for attempt in self.waiting.copy() if attempt.ticks >= ticks and attempt.process == process]
        return len(late) > 1 or any(attempt.quiet_ticks >= ticks for attempt in late)


@dataclass
class _Node:
    reads: _Traffic
    writes: _Traffic
    is_silent: bool = False
    next_probe: float = math.inf
    credit: float = MAX_CREDIT

    def traffic_of(self, attempt: Attempt) -> _Traffic:
        return self.writes if attempt.is_write else self.reads


class SilenceDetector:
    def __init__(self, nodes: Iterable[str], patience: float) -> None:
        min_ticks = MIN_TICKS * max(patience, 1)
        self._nodes = {node: _Node(_Traffic(min_ticks), _Traffic(min_ticks)) for node in nodes}

    def is_silent(self, node: str) -> bool:
        return self._nodes[node].is_silent

    def tick(self, attempt: Attempt) -> bool:
        """Counts a tick in which the attempt has waited. Returns whether the attempt is late."""
        traffic = self._nodes[attempt.node].traffic_of(attempt)
        traffic.waiting.add(attempt)
        attempt.ticks += 1
        attempt.quiet_ticks = attempt.quiet_ticks + 1 if attempt.seen_answers == traffic.answers else 1
        attempt.seen_answers = traffic.answers
        return attempt.ticks >= traffic.limit

    def hedge(self, late: Attempt, preferred: Iterable[str]) -> str | None:
        """Returns the node for a hedge, if the node of the late attempt is silent."""
        node = self._nodes[late.node]
        if not (node.is_silent or (node.credit >= 1 and node.traffic_of(late).is_stuck())):
            return None
        for name in preferred:
            other = self._nodes[name]
            if other is not node and not other.is_silent and not other.traffic_of(late).is_stuck(0.5):
                node.is_silent = True
                node.credit -= 1
                self.suspect(late.node)
                return name
        return None

    def charge(self, name: str) -> None:
        """Pays for one extra request."""
        self._nodes[name].credit -= 1

    def end(self, attempt: Attempt, served_in: float | None) -> None:
        node = self._nodes[attempt.node]
        traffic = node.traffic_of(attempt)
        traffic.waiting.discard(attempt)
        if served_in is not None:
            traffic.note_delay(served_in)
            node.credit = min(node.credit + CREDIT_PER_ANSWER, MAX_CREDIT)

    def suspect(self, name: str) -> None:
        """Lets a probe decide whether the node is silent."""
        node = self._nodes[name]
        node.next_probe = min(node.next_probe, time.monotonic() + PROBE_INTERVAL)

    def clear(self, name: str) -> None:
        node = self._nodes[name]
        node.is_silent, node.next_probe = False, math.inf

    def take_due_probes(self) -> list[str]:
        now = time.monotonic()
        due = [name for name, node in self._nodes.items() if node.next_probe <= now]
        for name in due:
            self._nodes[name].next_probe = now + PROBE_INTERVAL
        return due

    def note_probe(self, name: str, requests: int, served_in: float | None) -> None:
        node = self._nodes[name]
        if served_in is None:
            # Ignore a probe that a later probe has overtaken. Otherwise the hedges were needed, so refund them.
            if node.next_probe < math.inf:
                node.is_silent, node.credit = True, MAX_CREDIT
                self.suspect(name)
            return
        node.credit -= requests
        # A node behind a slow link loses against each hedge, so only probes can measure its delay.
        for traffic in node.reads, node.writes:
            traffic.note_delay(served_in / requests)
        self.clear(name)
