"""Offers ordered buckets and their ranges, blocking or with asyncio."""

from collections.abc import AsyncGenerator, Generator
from typing import TYPE_CHECKING

from starling._buckets import AsyncBucket, AsyncStrictBucket, Bucket, StrictBucket
from starling._listing import AsyncListing, Completeness, Listing, Paged
from starling._operations import Quorum
from starling._paging import Contents
from starling._parts import Parts
from starling._range import Deleted, RangePage, RangeQuery
from starling._scan import Scanned

if TYPE_CHECKING:
    from starling._client import AsyncClient, Client


class Range(Paged):
    """Neighbouring keys of one group. Iterating yields the keys with their values.

    Each use reads the range again. `may_be_incomplete` describes the latest use. Only a `complete` range and a delete
    can set that flag.
    """

    def __init__(self, client: "Client", query: RangeQuery) -> None:
        self._client, self._query = client, query
        self._completeness = Completeness()

    def __iter__(self) -> Listing[Scanned]:
        return self.entries()

    def entries(self, *, values: bool = True, contexts: bool | None = None) -> Listing[Scanned]:
        """The keys with their values and contexts. A user who may only list the keys gets no contexts by default."""
        self._completeness = completeness = Completeness()
        contents = Contents(values, contexts)

        def entries(rest: RangeQuery | None) -> Generator[Scanned, None, None]:
            while rest:
                page: RangePage = self._client._run(rest.entries(contents))
                completeness.may_be_incomplete |= page.may_be_incomplete
                yield from page.entries
                rest = page.rest

        return Listing(entries(self._query), completeness)

    def keys(self) -> Listing[str]:
        """The whole keys, including their group."""
        return self.entries(values=False, contexts=False)._map(lambda entry: entry.key)

    def count(self) -> int:
        """Counts the keys, up to the limit. The replicas read every key for this."""
        self._completeness = completeness = Completeness()
        return self._client._run(self._query.count(completeness))

    def delete(
        self, *, w: Quorum | None = None, pw: Quorum | None = None, sloppy: bool = False, allow_incomplete: bool = False
    ) -> Deleted:
        """Deletes the values that the range finds. A range with a limit is refused.

        If unreachable members may hold further keys, the call deletes the keys that it reaches, and then fails. With
        `allow_incomplete`, it sets `may_be_incomplete` of the result instead.

        After `OutcomeUnknown`, some keys may be deleted, and repeating the call continues.

        A write that the range has not seen survives, unless it has overwritten a found key in a last-write-wins bucket.
        """
        self._completeness = completeness = Completeness()
        return self._client._run(self._query.delete(w, pw, sloppy, allow_incomplete, completeness))


class AsyncRange(Paged):
    """`Range` for asyncio."""

    def __init__(self, client: "AsyncClient", query: RangeQuery) -> None:
        self._client, self._query = client, query
        self._completeness = Completeness()

    def __aiter__(self) -> AsyncListing[Scanned]:
        return self.entries()

    def entries(self, *, values: bool = True, contexts: bool | None = None) -> AsyncListing[Scanned]:
        """See `Range.entries`."""
        self._completeness = completeness = Completeness()
        contents = Contents(values, contexts)

        async def entries(rest: RangeQuery | None) -> AsyncGenerator[Scanned, None]:
            while rest:
                page: RangePage = await self._client._run(rest.entries(contents))
                completeness.may_be_incomplete |= page.may_be_incomplete
                for entry in page.entries:
                    yield entry
                rest = page.rest

        return AsyncListing(entries(self._query), completeness)

    def keys(self) -> AsyncListing[str]:
        """See `Range.keys`."""
        return self.entries(values=False, contexts=False)._map(lambda entry: entry.key)

    async def count(self) -> int:
        """See `Range.count`."""
        self._completeness = completeness = Completeness()
        return await self._client._run(self._query.count(completeness))

    async def delete(
        self, *, w: Quorum | None = None, pw: Quorum | None = None, sloppy: bool = False, allow_incomplete: bool = False
    ) -> Deleted:
        """See `Range.delete`."""
        self._completeness = completeness = Completeness()
        return await self._client._run(self._query.delete(w, pw, sloppy, allow_incomplete, completeness))


class OrderedBucket(Bucket):
    """A plain bucket that also has ranges. `Client.ordered` returns it."""

    def range(
        self,
        group: Parts,
        *,
        from_: Parts | None = None,
        to: Parts | None = None,
        prefix: Parts | None = None,
        reverse: bool = False,
        limit: int | None = None,
        cursor: str | None = None,
        r: Quorum | None = None,
        pr: Quorum | None = None,
        sloppy: bool = False,
        timeout: float | None = None,
        complete: bool = False,
        allow_incomplete: bool = False,
    ) -> Range:
        """Selects keys of one group, and sends nothing yet. A key consists of its group, a `/` and its sort key.

        For keys from `make_key`, pass parts, as in `range(("Globex Inc",), from_=("open", 9))`. An int or a datetime
        is one part. A str or bytes is compared with the keys as it is.

        Args:
            group: The first part of the keys, or their bytes before the first `/`.
            from_: The lowest sort key, inclusive. It is the lower bound in a reverse range too.
            to: The upper bound of the sort keys, exclusive.
            prefix: Selects only the sort keys with this prefix, or those that begin with these whole parts.
            reverse: Begins with the highest key.
            limit: The most keys of all pages together.
            cursor: Continues after the entry that has this cursor.
            r: How many replicas have to answer.
            pr: How many primaries have to answer.
            sloppy: Lets fallbacks count towards the quorum, also in `delete`.
            timeout: The seconds for each page, including retries.
            complete: Asks every member. The range then has every acknowledged key, or raises `QuorumNotMet`.
            allow_incomplete: A page that may be incomplete sets `may_be_incomplete` instead, also in `delete`.
        """
        pr = self._operations.primaries(pr, sloppy)
        query = RangeQuery(
            self._operations,
            group,
            from_,
            to,
            prefix,
            reverse,
            limit,
            cursor,
            r,
            pr,
            timeout,
            complete,
            allow_incomplete,
        )
        return Range(self._client, query)


class AsyncOrderedBucket(AsyncBucket):
    """`OrderedBucket` for asyncio. `AsyncClient.ordered` returns it."""

    def range(
        self,
        group: Parts,
        *,
        from_: Parts | None = None,
        to: Parts | None = None,
        prefix: Parts | None = None,
        reverse: bool = False,
        limit: int | None = None,
        cursor: str | None = None,
        r: Quorum | None = None,
        pr: Quorum | None = None,
        sloppy: bool = False,
        timeout: float | None = None,
        complete: bool = False,
        allow_incomplete: bool = False,
    ) -> AsyncRange:
        """See `OrderedBucket.range`."""
        pr = self._operations.primaries(pr, sloppy)
        query = RangeQuery(
            self._operations,
            group,
            from_,
            to,
            prefix,
            reverse,
            limit,
            cursor,
            r,
            pr,
            timeout,
            complete,
            allow_incomplete,
        )
        return AsyncRange(self._client, query)


class OrderedStrictBucket(StrictBucket, OrderedBucket):
    """A strict bucket that also has ranges. `Client.ordered_strict` returns it. A range is not a snapshot."""


class AsyncOrderedStrictBucket(AsyncStrictBucket, AsyncOrderedBucket):
    """`OrderedStrictBucket` for asyncio. `AsyncClient.ordered_strict` returns it."""
