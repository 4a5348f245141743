"""A client for Starling's HTTP interface.

`_operations` says which requests an operation sends, and `_retry` to which nodes. Neither does I/O: they yield steps,
which `Client` and `AsyncClient` carry out. The client does not know the ring, because any node serves any key.
`_connections` speaks HTTP, and `_integrity` and `_objects` decide whether an answer can be used.
"""

from starling._bulk import Delete, Put
from starling._client import AsyncBucket, AsyncClient, Bucket, Client
from starling._errors import (
    ConditionNotMet,
    CursorExpired,
    Denied,
    InvalidRequest,
    OutcomeUnknown,
    QuorumNotMet,
    StarlingError,
    Unavailable,
    UnexpectedAnswer,
    UnresolvedSiblings,
)
from starling._objects import Fetched, Resolve, Sibling, Written
from starling._scan import Scanned
from starling._watch import Change, FeedPage, ScanBoundary

__all__ = [
    "AsyncBucket",
    "AsyncClient",
    "Bucket",
    "Change",
    "Client",
    "ConditionNotMet",
    "CursorExpired",
    "Delete",
    "Denied",
    "FeedPage",
    "Fetched",
    "InvalidRequest",
    "OutcomeUnknown",
    "Put",
    "QuorumNotMet",
    "Resolve",
    "ScanBoundary",
    "Scanned",
    "Sibling",
    "StarlingError",
    "Unavailable",
    "UnexpectedAnswer",
    "UnresolvedSiblings",
    "Written",
]
