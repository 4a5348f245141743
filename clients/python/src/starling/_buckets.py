"""Offers the operations as methods of a bucket, blocking or with asyncio."""

import asyncio
import functools
import inspect
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Generator, Iterator
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, TypeVar, cast, get_args

from starling._bulk import GetMany, get_many, put_many
from starling._errors import StarlingError
from starling._indexes import create_index, drop_index, indexes
from starling._listing import AsyncListing, Completeness, Listing
from starling._objects import Fetched
from starling._operations import Key, Operations
from starling._paging import Contents
from starling._parts import KeyPrefix, Parts
from starling._query import AsyncQuery, Query
from starling._query_pages import Bound, QueryRequest, Scalar, conditions_of
from starling._scan import Scan, Scanned
from starling._steps import Steps
from starling._strict_operations import add, add_detailed
from starling._watch import FeedPage, Watch

if TYPE_CHECKING:
    from starling._client import AsyncClient, Client

P = ParamSpec("P")
T = TypeVar("T")
Awaited = Coroutine[Any, Any, T]


class Handle:
    """The base of the buckets of all types."""

    def __init__(self, client: "Client", operations: Operations) -> None:
        self._client, self._operations = client, operations


class AsyncHandle:
    def __init__(self, client: "AsyncClient", operations: Operations) -> None:
        self._client, self._operations = client, operations


def blocking(operation: Callable[Concatenate[Operations, P], Steps[T]]) -> Callable[Concatenate[Handle, P], T]:
    @functools.wraps(operation)
    def method(bucket: Handle, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return bucket._client._run(operation(bucket._operations, *args, **kwargs))

    _set_public_signature(method)
    return method


def awaitable(
    operation: Callable[Concatenate[Operations, P], Steps[T]],
) -> Callable[Concatenate[AsyncHandle, P], Coroutine[Any, Any, T]]:
    @functools.wraps(operation)
    async def method(bucket: AsyncHandle, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await bucket._client._run(operation(bucket._operations, *args, **kwargs))

    _set_public_signature(method)
    return method


def _set_public_signature(method: Callable[..., object]) -> None:
    """Makes `help` show `self` and the result, instead of the wrapped operation's `Operations` and `Steps`."""
    wrapped = inspect.signature(method)
    _, *parameters = wrapped.parameters.values()
    receiver = inspect.Parameter("self", inspect.Parameter.POSITIONAL_OR_KEYWORD)
    result = get_args(wrapped.return_annotation)[-1]
    vars(method)["__signature__"] = inspect.Signature([receiver, *parameters], return_annotation=result)


class Bucket(Handle):
    """The keys of one bucket. `Client.bucket` returns it."""

    get = blocking(Operations.get)
    put = blocking(Operations.put)
    update = blocking(Operations.update)
    update_json = blocking(Operations.update_json)
    delete = blocking(Operations.delete)
    get_many = cast(GetMany[list[Fetched], list[Fetched | StarlingError]], blocking(get_many))
    put_many = blocking(put_many)
    ensure_overwriting = blocking(Operations.ensure_overwriting)
    create_index = blocking(create_index)
    drop_index = blocking(drop_index)
    indexes = blocking(indexes)

    def keys(
        self,
        prefix: Parts = "",
        *,
        after: Key | None = None,
        page_size: int | None = None,
        allow_incomplete: bool = False,
    ) -> Listing[str]:
        """The keys in the order of their bytes. Each page has a deadline of its own.

        A tuple as `prefix` selects the keys that begin with these whole parts.
        Bytes that are not UTF-8 appear as surrogates, as in `os.listdir`. All methods accept such keys.
        A page that may be incomplete raises `QuorumNotMet`. With `allow_incomplete`, it sets `may_be_incomplete`.
        """
        completeness = Completeness()

        def items(after: Key | None) -> Generator[str, None, None]:
            while True:
                keys, after, may_be_incomplete = self._client._run(
                    self._operations.page(prefix, after, page_size, allow_incomplete)
                )
                completeness.may_be_incomplete |= may_be_incomplete
                yield from keys
                if after is None:
                    return

        return Listing(items(after), completeness)

    def scan(
        self,
        prefix: Parts = "",
        *,
        values: bool = True,
        clocks: bool | None = None,
        tombstones: bool = False,
        partitions: tuple[int, int] | None = None,
        cursor: str | None = None,
        page_size: int | None = None,
        allow_incomplete: bool = False,
    ) -> Listing[Scanned]:
        """The keys with their values, partition by partition. Each page has a deadline of its own.

        Each entry has its context and its clock, unless `clocks` is False or the user may only list the keys.
        `prefix` and `allow_incomplete` are as for `keys`, and `tombstones` adds deleted keys. `partitions` is an
        inclusive pair `(first, last)`. `cursor` continues an earlier scan after one of its entries.
        """
        completeness = Completeness()

        def items(cursor: str | None) -> Generator[Scanned, None, None]:
            scan = Scan(
                self._operations,
                KeyPrefix.of(prefix),
                Contents(values, clocks),
                tombstones,
                partitions,
                page_size,
                allow_incomplete,
            )
            while True:
                entries, cursor, may_be_incomplete = self._client._run(scan.page(cursor))
                completeness.may_be_incomplete |= may_be_incomplete
                yield from entries
                if cursor is None:
                    return

        return Listing(items(cursor), completeness)

    def query(
        self,
        index: str,
        *equal: Scalar,
        from_: Bound = ...,
        to: Bound = ...,
        through: Bound = ...,
        prefix: str | None = None,
        left_out: bool = False,
        reverse: bool = False,
        limit: int | None = None,
        cursor: str | None = None,
        timeout: float | None = None,
        allow_incomplete: bool = False,
    ) -> Query:
        """Selects keys by an index, and sends nothing yet. A query needs the permissions `list` and `read`.

        A bound matches only values of its own JSON type. `...` stands for no bound, and None is refused.

        Args:
            index: The name of the index.
            equal: The values of the leading fields. The bounds and the prefix apply to the next field.
            from_: The lower bound, inclusive. It is the lower bound in a reverse query too.
            to: The upper bound, exclusive.
            through: An inclusive upper bound, in place of `to`.
            prefix: Selects only the texts with this prefix.
            left_out: Finds the values that are not JSON, lack a field, or exceed a limit of the index.
            reverse: Begins with the highest term.
            limit: The most matches of all pages together.
            cursor: Continues after the match that has this cursor, or after the page that has it as `next`.
            timeout: The seconds for each page, including retries.
            allow_incomplete: A page that may be incomplete sets `may_be_incomplete`, and raises no `QuorumNotMet`.
        """
        conditions = conditions_of(equal, from_, to, through, prefix, left_out)
        request = QueryRequest(self._operations, index, conditions, reverse, limit, cursor, timeout, allow_incomplete)
        return Query(self._client, request)

    def watch(
        self,
        prefix: Parts = "",
        *,
        start: str = "now",
        partitions: tuple[int, int] | None = None,
        limit: int | None = None,
        wait: float = 10.0,
        retry_for: float = 300.0,
    ) -> Iterator[FeedPage]:
        """The changes of the bucket, page by page and without end. The feed of the bucket has to be on.

        Args:
            prefix: Follows only keys with this prefix, or with these leading parts.
            start: `now`, `start` to scan the present keys first, or the cursor of a page to continue after that page.
            partitions: Follows only these partitions, an inclusive pair `(first, last)`.
            limit: The most changes in a page, from 1 to 1,000. Default: 1,000.
            wait: The seconds for which a node waits for a change before it returns an empty page, from 0 to 60.
            retry_for: The seconds of unbroken failure after which the watch raises `Unavailable`.
        """
        watch = Watch(self._operations, prefix, start, partitions, limit, wait, retry_for)
        while True:
            yield self._client._run(watch.page())


class AsyncBucket(AsyncHandle):
    """`Bucket` for asyncio. `AsyncClient.bucket` returns it."""

    get = awaitable(Operations.get)
    put = awaitable(Operations.put)
    update = awaitable(Operations.update)
    update_json = awaitable(Operations.update_json)
    delete = awaitable(Operations.delete)
    get_many = cast(GetMany[Awaited[list[Fetched]], Awaited[list[Fetched | StarlingError]]], awaitable(get_many))
    put_many = awaitable(put_many)
    ensure_overwriting = awaitable(Operations.ensure_overwriting)
    create_index = awaitable(create_index)
    drop_index = awaitable(drop_index)
    indexes = awaitable(indexes)

    def keys(
        self,
        prefix: Parts = "",
        *,
        after: Key | None = None,
        page_size: int | None = None,
        allow_incomplete: bool = False,
    ) -> AsyncListing[str]:
        """See `Bucket.keys`."""
        completeness = Completeness()

        async def items(after: Key | None) -> AsyncGenerator[str, None]:
            while True:
                keys, after, may_be_incomplete = await self._client._run(
                    self._operations.page(prefix, after, page_size, allow_incomplete)
                )
                completeness.may_be_incomplete |= may_be_incomplete
                for key in keys:
                    yield key
                if after is None:
                    return

        return AsyncListing(items(after), completeness)

    def scan(
        self,
        prefix: Parts = "",
        *,
        values: bool = True,
        clocks: bool | None = None,
        tombstones: bool = False,
        partitions: tuple[int, int] | None = None,
        cursor: str | None = None,
        page_size: int | None = None,
        allow_incomplete: bool = False,
    ) -> AsyncListing[Scanned]:
        """See `Bucket.scan`. The next page is requested while the caller works on the current one."""
        completeness = Completeness()

        async def items(cursor: str | None) -> AsyncGenerator[Scanned, None]:
            scan = Scan(
                self._operations,
                KeyPrefix.of(prefix),
                Contents(values, clocks),
                tombstones,
                partitions,
                page_size,
                allow_incomplete,
            )
            page = asyncio.create_task(self._client._run(scan.page(cursor)))
            try:
                while True:
                    entries, cursor, may_be_incomplete = await page
                    completeness.may_be_incomplete |= may_be_incomplete
                    if cursor is not None:
                        page = asyncio.create_task(self._client._run(scan.page(cursor)))
                    for entry in entries:
                        yield entry
                    if cursor is None:
                        return
            finally:
                # This also keeps asyncio from logging the error of a page that the caller has not reached.
                page.cancel()

        return AsyncListing(items(cursor), completeness)

    def query(
        self,
        index: str,
        *equal: Scalar,
        from_: Bound = ...,
        to: Bound = ...,
        through: Bound = ...,
        prefix: str | None = None,
        left_out: bool = False,
        reverse: bool = False,
        limit: int | None = None,
        cursor: str | None = None,
        timeout: float | None = None,
        allow_incomplete: bool = False,
    ) -> AsyncQuery:
        """See `Bucket.query`."""
        conditions = conditions_of(equal, from_, to, through, prefix, left_out)
        request = QueryRequest(self._operations, index, conditions, reverse, limit, cursor, timeout, allow_incomplete)
        return AsyncQuery(self._client, request)

    async def watch(
        self,
        prefix: Parts = "",
        *,
        start: str = "now",
        partitions: tuple[int, int] | None = None,
        limit: int | None = None,
        wait: float = 10.0,
        retry_for: float = 300.0,
    ) -> AsyncIterator[FeedPage]:
        """See `Bucket.watch`. Cancelling the task ends the request that is waiting."""
        watch = Watch(self._operations, prefix, start, partitions, limit, wait, retry_for)
        while True:
            yield await self._client._run(watch.page())


class StrictBucket(Bucket):
    """A bucket of linearizable keys. `Client.strict` returns it.

    A write with a context is conditional, and a write without one overwrites. There are no siblings.
    """

    add = blocking(add)
    add_detailed = blocking(add_detailed)


class AsyncStrictBucket(AsyncBucket):
    """`StrictBucket` for asyncio. `AsyncClient.strict` returns it."""

    add = awaitable(add)
    add_detailed = awaitable(add_detailed)
