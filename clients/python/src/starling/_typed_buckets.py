"""Buckets of counters, sets and maps. Scans and the feed show each of their keys as one JSON value."""

from collections.abc import AsyncIterator, Iterator
from typing import Generic

from starling._buckets import AsyncBucket, AsyncHandle, Bucket, Handle, awaitable, blocking
from starling._listing import AsyncListing, Listing
from starling._operations import Key, Quorum
from starling._parts import Parts
from starling._typed_operations import add_elements, delete, get, increment, remove_elements, update_map
from starling._typed_values import COUNTER, MAP, SET, DataType, Map, TypedFeedPage, TypedFetched, TypedScanned, V


class TypedBucket(Handle, Generic[V]):
    """What buckets of counters, sets and maps have in common."""

    _type: DataType[V]

    def get(
        self,
        key: Key,
        *,
        r: Quorum | None = None,
        pr: Quorum | None = None,
        sloppy: bool = False,
        timeout: float | None = None,
    ) -> TypedFetched[V]:
        """Reads the value and its context. A key without a value reads as zero or empty."""
        pr = self._operations.primaries(pr, sloppy)
        return self._client._run(get(self._operations, self._type, key, r, pr, timeout))

    delete = blocking(delete)

    def keys(
        self,
        prefix: Parts = "",
        *,
        after: Key | None = None,
        page_size: int | None = None,
        allow_incomplete: bool = False,
    ) -> Listing[str]:
        """See `Bucket.keys`."""
        return self._as_json().keys(prefix, after=after, page_size=page_size, allow_incomplete=allow_incomplete)

    def scan(
        self,
        prefix: Parts = "",
        *,
        clocks: bool | None = None,
        tombstones: bool = False,
        partitions: tuple[int, int] | None = None,
        cursor: str | None = None,
        page_size: int | None = None,
        allow_incomplete: bool = False,
    ) -> Listing[TypedScanned[V]]:
        """See `Bucket.scan`."""
        entries = self._as_json().scan(
            prefix,
            clocks=clocks,
            tombstones=tombstones,
            partitions=partitions,
            cursor=cursor,
            page_size=page_size,
            allow_incomplete=allow_incomplete,
        )
        return entries._map(self._type.scanned)

    def watch(
        self,
        prefix: Parts = "",
        *,
        start: str = "now",
        partitions: tuple[int, int] | None = None,
        limit: int | None = None,
        wait: float = 10.0,
        retry_for: float = 300.0,
    ) -> Iterator[TypedFeedPage[V]]:
        """See `Bucket.watch`."""
        for page in self._as_json().watch(
            prefix, start=start, partitions=partitions, limit=limit, wait=wait, retry_for=retry_for
        ):
            yield self._type.feed_page(page)

    def _as_json(self) -> Bucket:
        return Bucket(self._client, self._operations)


class Counters(TypedBucket[int]):
    """A bucket of 64-bit counters. `Client.counters` returns it."""

    _type = COUNTER
    add = blocking(increment)


class Sets(TypedBucket[frozenset[str]]):
    """A bucket of sets of strings. `Client.sets` returns it."""

    _type = SET
    add = blocking(add_elements)
    remove = blocking(remove_elements)


class Maps(TypedBucket[Map]):
    """A bucket of maps. `Client.maps` returns it."""

    _type = MAP
    update = blocking(update_map)


class AsyncTypedBucket(AsyncHandle, Generic[V]):
    """`TypedBucket` for asyncio."""

    _type: DataType[V]

    async def get(
        self,
        key: Key,
        *,
        r: Quorum | None = None,
        pr: Quorum | None = None,
        sloppy: bool = False,
        timeout: float | None = None,
    ) -> TypedFetched[V]:
        """Reads the value and its context. A key without a value reads as zero or empty."""
        pr = self._operations.primaries(pr, sloppy)
        return await self._client._run(get(self._operations, self._type, key, r, pr, timeout))

    delete = awaitable(delete)

    def keys(
        self,
        prefix: Parts = "",
        *,
        after: Key | None = None,
        page_size: int | None = None,
        allow_incomplete: bool = False,
    ) -> AsyncListing[str]:
        """See `Bucket.keys`."""
        return self._as_json().keys(prefix, after=after, page_size=page_size, allow_incomplete=allow_incomplete)

    def scan(
        self,
        prefix: Parts = "",
        *,
        clocks: bool | None = None,
        tombstones: bool = False,
        partitions: tuple[int, int] | None = None,
        cursor: str | None = None,
        page_size: int | None = None,
        allow_incomplete: bool = False,
    ) -> AsyncListing[TypedScanned[V]]:
        """See `Bucket.scan`."""
        entries = self._as_json().scan(
            prefix,
            clocks=clocks,
            tombstones=tombstones,
            partitions=partitions,
            cursor=cursor,
            page_size=page_size,
            allow_incomplete=allow_incomplete,
        )
        return entries._map(self._type.scanned)

    async def watch(
        self,
        prefix: Parts = "",
        *,
        start: str = "now",
        partitions: tuple[int, int] | None = None,
        limit: int | None = None,
        wait: float = 10.0,
        retry_for: float = 300.0,
    ) -> AsyncIterator[TypedFeedPage[V]]:
        """See `Bucket.watch`."""
        async for page in self._as_json().watch(
            prefix, start=start, partitions=partitions, limit=limit, wait=wait, retry_for=retry_for
        ):
            yield self._type.feed_page(page)

    def _as_json(self) -> AsyncBucket:
        return AsyncBucket(self._client, self._operations)


class AsyncCounters(AsyncTypedBucket[int]):
    """`Counters` for asyncio."""

    _type = COUNTER
    add = awaitable(increment)


class AsyncSets(AsyncTypedBucket[frozenset[str]]):
    """`Sets` for asyncio."""

    _type = SET
    add = awaitable(add_elements)
    remove = awaitable(remove_elements)


class AsyncMaps(AsyncTypedBucket[Map]):
    """`Maps` for asyncio."""

    _type = MAP
    update = awaitable(update_map)
