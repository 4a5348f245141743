"""The steps that operations yield to the client that runs them, and the results of these steps.

The classes that every request creates are not frozen, because a frozen dataclass takes three times as long to create.
"""

from collections.abc import Awaitable, Generator, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from starling._hedging import Hedge


@dataclass(slots=True)
class Send:
    """A step that sends a request. Its result is a `Response` or a `Failure`. All times are in seconds."""

    node: str
    method: str
    target: str
    """The path and the query, without the path prefix of the node."""
    headers: Sequence[tuple[bytes, bytes]] = field(repr=False)
    body: bytes | None = field(repr=False)
    patience: float
    """The longest time in which no byte moves."""
    answer_patience: float
    """The longest time between the end of the request and the start of the answer."""
    queue_patience: float
    """The longest wait for a turn, if the client has too many requests to this node."""
    until: float
    """The deadline, on the clock of `time.monotonic`."""
    is_long_poll: bool = False
    """The node may hold the answer back. `answer_patience` and `until` include that time."""
    hedge: "Hedge | None" = None


@dataclass(frozen=True)
class Sleep:
    seconds: float


@dataclass(frozen=True)
class AwaitToken:
    """A step that awaits an async token callback. Its result is the token, or the step itself after a timeout."""

    token: Awaitable[str]
    seconds: float


T = TypeVar("T")
Steps = Generator[Send | Sleep | AwaitToken, Any, T]


@dataclass(slots=True)
class Response:
    status: int
    headers: Mapping[str, str]
    """The names are in lower case."""
    body: bytes
    ends_by_close: bool = False
    """The body had no declared length and ended with the connection, so it may be truncated."""


@dataclass(frozen=True)
class Failure:
    kind: str
    """`unreachable`, `untrusted`, `busy`, `silent`, `slow`, `disconnected`, `unexpected`, or an X-Starling-Error."""
    reason: str
    retry_after: float = 0.0
    status: int | None = None
    details: Mapping[str, object] = field(default_factory=dict)
    """The attributes that the error of a failed transaction gets."""


BUSY = Failure("busy", "not asked, because this client has too many requests at once: send fewer, or raise the timeout")
SLOW = Failure("slow", "the deadline passed during the transfer: raise the timeout")


def silence(seconds: float) -> Failure:
    return Failure("silent", f"no answer within {seconds * 1000:.0f} ms")


def disconnection(error: Exception) -> Failure:
    # Name only the error's type, because the text of a protocol error may quote a value.
    return Failure("disconnected", f"the connection failed ({type(error).__name__})")


def response_of(status: int, fields: Iterable[Sequence[bytes]], body: bytes, is_http1: bool) -> Response:
    headers = headers_of(fields)
    has_end = status in {204, 304} or "content-length" in headers or "transfer-encoding" in headers
    return Response(status, headers, body, ends_by_close=is_http1 and not has_end)


def headers_of(fields: Iterable[Sequence[bytes]]) -> dict[str, str]:
    """Joins the values of a repeated header, as a second `Content-Encoding` must not hide the first."""
    headers: dict[str, str] = {}
    for raw_name, raw_value in fields:
        name, value = raw_name.decode().lower(), raw_value.strip().decode(errors="replace")
        headers[name] = f"{headers[name]}, {value}" if name in headers else value
    return headers
