"""A client for Starling's HTTP interface.

`_operations` says which requests an operation sends, and `_retry` to which nodes. Neither does I/O: they yield steps,
which `Client` and `AsyncClient` carry out. The client does not know the ring, because any node serves any key.
`_connections` speaks HTTP, and `_integrity` and `_objects` decide whether an answer can be used.
`_json` converts dicts and lists, and `_parts` the groups, bounds and prefixes that are given as parts of a key.
The `_typed` modules add counters, sets and maps. `_strict_operations`, `_lease` and `_locks` add exact sums and locks.
`_range` and `_ordered_buckets` add ranges, and `_indexes` and the `_query` modules add secondary indexes.
`_transaction_operations` and `_transactions` add transactions and snapshots. `_failover` chooses among regions.
"""

from starling._buckets import AsyncBucket, AsyncStrictBucket, Bucket, StrictBucket
from starling._bulk import Delete, Put
from starling._client import AsyncClient, Client
from starling._errors import (
    BulkError,
    ConcurrentWrite,
    ConditionNotMet,
    CursorExpired,
    Denied,
    IncrementNotReplicated,
    IncrementUnknown,
    IndexBuilding,
    IndexExists,
    InvalidRequest,
    KeyBusy,
    LockHeld,
    LockLost,
    NameInUse,
    NoSuchIndex,
    NotJson,
    OutcomeUnknown,
    OutOfBounds,
    QuorumNotMet,
    RegionsNotMet,
    RequestForgotten,
    StarlingError,
    TooFewPrimaries,
    Unavailable,
    UnexpectedAnswer,
    UnresolvedSiblings,
)
from starling._indexes import Index, IndexBuild
from starling._json import Json
from starling._listing import AsyncListing, BucketNames, Listing
from starling._locks import AsyncLockGuard, AsyncLocks, LockGuard, Locks
from starling._objects import Fetched, Resolve, Sibling, Written
from starling._operations import new_idempotency_key
from starling._ordered_buckets import (
    AsyncOrderedBucket,
    AsyncOrderedStrictBucket,
    AsyncRange,
    OrderedBucket,
    OrderedStrictBucket,
    Range,
)
from starling._parts import Parts
from starling._query import AsyncQuery, Query
from starling._query_pages import Match, QueryPage, Scalar
from starling._range import Deleted
from starling._scan import Scanned
from starling._strict_operations import Added, LockState
from starling._transaction_operations import Actions
from starling._transactions import AsyncTransaction, Transaction
from starling._tuple_keys import KeyPart, key_prefix, make_key, sort_key, sort_key_prefix, split_key
from starling._typed_buckets import AsyncCounters, AsyncMaps, AsyncSets, Counters, Maps, Sets
from starling._typed_values import Map, TypedChange, TypedFeedPage, TypedFetched, TypedScanned, Updated
from starling._watch import Change, FeedPage, ScanBoundary

__all__ = [
    "Actions",
    "Added",
    "AsyncBucket",
    "AsyncClient",
    "AsyncCounters",
    "AsyncListing",
    "AsyncLockGuard",
    "AsyncLocks",
    "AsyncMaps",
    "AsyncOrderedBucket",
    "AsyncOrderedStrictBucket",
    "AsyncQuery",
    "AsyncRange",
    "AsyncSets",
    "AsyncStrictBucket",
    "AsyncTransaction",
    "Bucket",
    "BucketNames",
    "BulkError",
    "Change",
    "Client",
    "ConcurrentWrite",
    "ConditionNotMet",
    "Counters",
    "CursorExpired",
    "Delete",
    "Deleted",
    "Denied",
    "FeedPage",
    "Fetched",
    "IncrementNotReplicated",
    "IncrementUnknown",
    "Index",
    "IndexBuild",
    "IndexBuilding",
    "IndexExists",
    "InvalidRequest",
    "Json",
    "KeyBusy",
    "KeyPart",
    "Listing",
    "LockGuard",
    "LockHeld",
    "LockLost",
    "LockState",
    "Locks",
    "Map",
    "Maps",
    "Match",
    "NameInUse",
    "NoSuchIndex",
    "NotJson",
    "OrderedBucket",
    "OrderedStrictBucket",
    "OutOfBounds",
    "OutcomeUnknown",
    "Parts",
    "Put",
    "Query",
    "QueryPage",
    "QuorumNotMet",
    "Range",
    "RegionsNotMet",
    "RequestForgotten",
    "Resolve",
    "Scalar",
    "ScanBoundary",
    "Scanned",
    "Sets",
    "Sibling",
    "StarlingError",
    "StrictBucket",
    "TooFewPrimaries",
    "Transaction",
    "TypedChange",
    "TypedFeedPage",
    "TypedFetched",
    "TypedScanned",
    "Unavailable",
    "UnexpectedAnswer",
    "UnresolvedSiblings",
    "Updated",
    "Written",
    "key_prefix",
    "make_key",
    "new_idempotency_key",
    "sort_key",
    "sort_key_prefix",
    "split_key",
]
