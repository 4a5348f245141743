"""Sends a request to a second node while the first attempt keeps running, and probes silent nodes.

`_silence` decides when. Both attempts run in the caller's thread or task. A probe has a short-lived thread of its own.
"""

import threading
import time
from collections.abc import Callable, Container, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace

from starling._connections import Lookup, Pool, Wait, Waits
from starling._errors import StarlingError
from starling._silence import TICK, Attempt, SilenceDetector
from starling._steps import Failure, Response, Send
from starling._waiting import run_blocking


@dataclass(slots=True)
class Hedge:
    """The second attempt that one `Send` may get."""

    detector: SilenceDetector
    preferred: Callable[[], list[str]]
    failure_of: Callable[[Response | Failure], Failure | None]
    not_applied: Container[str]
    """The kinds of failures after which nothing was written."""
    as_retry: Callable[[Send], Send]
    """Marks a write, because another attempt may be applied first."""
    as_receipt_only: Callable[[Send], Send]
    """Turns a write into the request for its receipt."""
    node: str | None = None
    """Where the hedge was sent, if it was."""
    failure: Failure | None = None
    has_won: bool = False
    may_have_deleted: bool = False
    """A delete that got 404 was retried, and the retry may have written a tombstone."""

    def race(self, pool: Pool, step: Send) -> Waits[Response | Failure]:
        """Returns the answer to the hedge if that succeeds first, and otherwise the result of the first attempt."""
        with closing(_Exchange(self.detector, pool, step)) as first:
            yield from first.resume(None)
            while first.answer is None and self.node is None:
                yield from _advance(first)
                if first.is_late and pool.is_open:
                    self.node = self.detector.hedge(first.attempt, self.preferred())
            if self.node:
                if first.attempt.is_write:
                    step = self.as_retry(step)
                with closing(_Exchange(self.detector, pool, replace(step, node=self.node))) as second:
                    yield from second.resume(None)
                    answer = yield from self._winner(first, second)
                    is_written = first.attempt.is_write and self.failure_of(answer) is None
                    if is_written and isinstance(answer, Response) and (yield from self._stays_unknown(second)):
                        if answer.status == 404 and pool.is_open:
                            # The delete has written nothing that could get a receipt. Its retry writes a tombstone.
                            failure = yield from self._follow_up(pool, step)
                            self.may_have_deleted = failure is None or failure.kind not in self.not_applied
                        # The hedge may wake in a paused node. Unless a receipt makes the hedge harmless, wait for it.
                        if pool.is_open and (yield from self._follow_up(pool, self.as_receipt_only(step))):
                            self.failure = self.failure_of((yield from second.finish()))
                return answer
            return (yield from first.finish())

    def _winner(self, first: "_Exchange", second: "_Exchange") -> Waits[Response | Failure]:
        while first.answer is None and second.answer is None:
            yield from _advance(first, second)
        if first.answer is None or self.failure_of(first.answer):
            answer = yield from second.finish()
            self.failure = self.failure_of(answer)
            if self.failure is None:
                self.has_won = True
                return answer
        answer = yield from first.finish()
        if self.failure_of(answer) is None:
            self.detector.clear(first.attempt.node)
        return answer

    def _stays_unknown(self, second: "_Exchange") -> Waits[bool]:
        """Waits until the hedge ends or is late, and returns whether its outcome is unknown."""
        while second.answer is None and not second.is_late:
            yield from _advance(second)
        if second.answer is None:
            return True
        self.failure = self.failure_of(second.answer)
        return self.failure is not None and self.failure.kind not in self.not_applied

    def _follow_up(self, pool: Pool, step: Send) -> Waits[Failure | None]:
        self.detector.charge(step.node)
        return self.failure_of((yield from pool.exchange(step)))


def probe_in_background(detector: SilenceDetector, pool: Pool, steps: Sequence[Send]) -> None:
    def probe() -> None:
        began = time.monotonic()
        # The client may have been closed, or its certificate files may be unreadable.
        with suppress(RuntimeError, StarlingError):
            is_back = all(_passes_probe(run_blocking(pool.exchange(step))) for step in steps)
            detector.note_probe(steps[0].node, len(steps), time.monotonic() - began if is_back else None)

    # No thread can start while the interpreter exits.
    with suppress(RuntimeError):
        threading.Thread(target=probe, name="starling-probe", daemon=True).start()


class _Exchange:
    """Runs an exchange one wait at a time, and reports its progress to the detector."""

    wait: Wait
    wait_ends: float

    def __init__(self, detector: SilenceDetector, pool: Pool, step: Send) -> None:
        self._detector, self._waits, self._began = detector, pool.exchange(step), time.monotonic()
        self.attempt, self.is_late = Attempt(step.node, step.method != "GET"), False
        self.answer: Response | Failure | None = None

    def resume(self, is_ready: bool | None) -> Waits[None]:
        self.attempt.ticks, self.is_late = 0, False
        try:
            step = self._waits.send(is_ready)
            while isinstance(step, Lookup):
                step = self._waits.send((yield step))
            self.wait, self.wait_ends = step, time.monotonic() + step.seconds
        except StopIteration as end:
            self.answer = end.value
            self._detector.end(self.attempt, time.monotonic() - self._began if _is_served(end.value) else None)

    def tick(self) -> None:
        self.is_late = self._detector.tick(self.attempt)

    def finish(self) -> Waits[Response | Failure]:
        while self.answer is None:
            yield from _advance(self)
        return self.answer

    def close(self) -> None:
        if self.answer is None:
            self._waits.close()
            self._detector.end(self.attempt, None)


def _advance(first: _Exchange, second: _Exchange | None = None) -> Waits[None]:
    """Waits for at most a tick, and resumes each exchange whose socket is ready or whose wait has ended."""
    wait, seconds = first.wait, min(TICK, max(first.wait_ends - time.monotonic(), 0))
    is_any_ready = yield Wait(wait.descriptor, wait.to_read, wait.to_write, seconds, second.wait if second else None)
    for exchange in [first, second] if second else [first]:
        has_ended = time.monotonic() >= exchange.wait_ends
        # Check the socket again after a timeout, because the answer may have arrived while this thread had no GIL.
        is_ready = (is_any_ready and not second) or exchange.wait.block(0)
        if is_ready or has_ended:
            yield from exchange.resume(is_ready)
        elif not is_any_ready:
            exchange.tick()


def _passes_probe(answer: Response | Failure) -> bool:
    """Overload is not silence. Nor is a denial, which a user who may only write gets."""
    is_overloaded = isinstance(answer, Response) and answer.headers.get("x-starling-error") == "overloaded"
    return is_overloaded or _is_served(answer)


def _is_served(answer: Response | Failure) -> bool:
    return isinstance(answer, Response) and answer.status < 500
