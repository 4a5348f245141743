"""Offers ordered buckets and their ranges, blocking or with asyncio."""

from collections.abc import AsyncIterator, Iterator
from typing import TYPE_CHECKING

from starling._buckets import AsyncBucket, AsyncStrictBucket, Bucket, StrictBucket
from starling._operations import Key, Quorum
from starling._range import Deleted, RangePage, RangeQuery
from starling._scan import Scanned

if TYPE_CHECKING:
    from starling._client import AsyncClient, Client


class Range:
    """Neighbouring keys of one group. Iterating yields the keys with their values. Each use reads the range again."""

    def __init__(self, client: "Client", query: RangeQuery) -> None:
        self._client, self._query = client, query

    def __iter__(self) -> Iterator[Scanned]:
        return self.entries()

    def entries(self, *, values: bool = True, contexts: bool = False) -> Iterator[Scanned]:
        """The keys with their values. `contexts` adds the context and the clock of each key."""
        rest: RangeQuery | None = self._query
        while rest:
            page: RangePage = self._client._run(rest.page(values=values, contexts=contexts))
            yield from page.entries
            rest = page.rest

    def keys(self) -> Iterator[str]:
        """The whole keys, including their group."""
        return (entry.key for entry in self.entries(values=False))

    def count(self) -> int:
        """Counts the keys, up to the limit. The replicas read every key for this."""
        return self._client._run(self._query.count())

    def delete(self, *, w: Quorum | None = None, pw: Quorum | None = None) -> Deleted:
        """Deletes the values that the range finds. A range with a limit is refused.

        After `OutcomeUnknown`, some keys may be deleted, and repeating the call continues.

        A write that the range has not seen survives, unless it has overwritten a found key in a last-write-wins bucket.
        """
        return self._client._run(self._query.delete(w, pw))


class AsyncRange:
    """`Range` for asyncio."""

    def __init__(self, client: "AsyncClient", query: RangeQuery) -> None:
        self._client, self._query = client, query

    def __aiter__(self) -> AsyncIterator[Scanned]:
        return self.entries()

    async def entries(self, *, values: bool = True, contexts: bool = False) -> AsyncIterator[Scanned]:
        """See `Range.entries`."""
        rest: RangeQuery | None = self._query
        while rest:
            page: RangePage = await self._client._run(rest.page(values=values, contexts=contexts))
            for entry in page.entries:
                yield entry
            rest = page.rest

    def keys(self) -> AsyncIterator[str]:
        """See `Range.keys`."""
        return (entry.key async for entry in self.entries(values=False))

    async def count(self) -> int:
        """See `Range.count`."""
        return await self._client._run(self._query.count())

    async def delete(self, *, w: Quorum | None = None, pw: Quorum | None = None) -> Deleted:
        """See `Range.delete`."""
        return await self._client._run(self._query.delete(w, pw))


class OrderedBucket(Bucket):
    """A plain bucket that also has ranges. `Client.ordered` returns it."""

    def range(
        self,
        group: Key,
        *,
        from_: Key | None = None,
        to: Key | None = None,
        prefix: Key | None = None,
        reverse: bool = False,
        limit: int | None = None,
        cursor: str | None = None,
        r: Quorum | None = None,
        pr: Quorum | None = None,
        timeout: float | None = None,
    ) -> Range:
        """Selects keys of one group, and sends nothing yet. A key consists of its group, a `/` and its sort key.

        Args:
            group: The bytes before the first `/`. For keys from `make_key`, pass `make_key(first_part)`.
            from_: The lowest sort key, inclusive. It is the lower bound in a reverse range too.
            to: The upper bound of the sort keys, exclusive.
            prefix: Selects only the sort keys with this prefix.
            reverse: Begins with the highest key.
            limit: The most keys of all pages together.
            cursor: Continues after the entry that has this cursor.
            r: How many replicas have to answer.
            pr: How many primaries have to answer.
            timeout: The seconds for each page, including retries.
        """
        query = RangeQuery(self._operations, group, from_, to, prefix, reverse, limit, cursor, r, pr, timeout)
        return Range(self._client, query)


class AsyncOrderedBucket(AsyncBucket):
    """`OrderedBucket` for asyncio. `AsyncClient.ordered` returns it."""

    def range(
        self,
        group: Key,
        *,
        from_: Key | None = None,
        to: Key | None = None,
        prefix: Key | None = None,
        reverse: bool = False,
        limit: int | None = None,
        cursor: str | None = None,
        r: Quorum | None = None,
        pr: Quorum | None = None,
        timeout: float | None = None,
    ) -> AsyncRange:
        """See `OrderedBucket.range`."""
        query = RangeQuery(self._operations, group, from_, to, prefix, reverse, limit, cursor, r, pr, timeout)
        return AsyncRange(self._client, query)


class OrderedStrictBucket(StrictBucket, OrderedBucket):
    """A strict bucket that also has ranges. `Client.ordered_strict` returns it. A range is not a snapshot."""


class AsyncOrderedStrictBucket(AsyncStrictBucket, AsyncOrderedBucket):
    """`OrderedStrictBucket` for asyncio. `AsyncClient.ordered_strict` returns it."""
