"""Offers queries of secondary indexes, blocking or with asyncio."""

from collections.abc import AsyncGenerator, Generator
from typing import TYPE_CHECKING

from starling._listing import AsyncListing, Completeness, Listing, Paged
from starling._query_pages import Match, QueryPage, QueryRequest

if TYPE_CHECKING:
    from starling._client import AsyncClient, Client


class Query(Paged):
    """The keys that an index finds, sorted by term and then by key. Iterating yields the matches with their values.

    Each use runs the query again. `may_be_incomplete` describes the latest use.
    """

    def __init__(self, client: "Client", request: QueryRequest) -> None:
        self._client, self._request, self._completeness = client, request, Completeness()

    def __iter__(self) -> Listing[Match]:
        return self.entries()

    def entries(self, *, values: bool = True, contexts: bool = True) -> Listing[Match]:
        """The matches with their values and contexts."""
        pages = self._pages(values=values, contexts=contexts)
        return Listing((match for page in pages for match in page.entries), pages._completeness)

    def keys(self) -> Listing[str]:
        """The key of each match."""
        return self.entries(values=False, contexts=False)._map(lambda match: match.key)

    def pages(self, *, values: bool = True, contexts: bool = True) -> Listing[QueryPage]:
        """Like `entries`, but page by page."""
        return self._pages(values=values, contexts=contexts)

    def count(self) -> int:
        """Counts the matches, up to the limit. The nodes read every value for this."""
        return sum(page.count for page in self._pages(count=True))

    def _pages(self, **contents: bool) -> Listing[QueryPage]:
        self._completeness = completeness = Completeness()

        def pages(rest: QueryRequest | None) -> Generator[QueryPage, None, None]:
            while rest:
                page = self._client._run(rest.page(**contents))
                completeness.may_be_incomplete |= page.may_be_incomplete
                yield page
                rest = rest.after(page)

        return Listing(pages(self._request), completeness)


class AsyncQuery(Paged):
    """`Query` for asyncio."""

    def __init__(self, client: "AsyncClient", request: QueryRequest) -> None:
        self._client, self._request, self._completeness = client, request, Completeness()

    def __aiter__(self) -> AsyncListing[Match]:
        return self.entries()

    def entries(self, *, values: bool = True, contexts: bool = True) -> AsyncListing[Match]:
        """See `Query.entries`."""
        pages = self._pages(values=values, contexts=contexts)
        return AsyncListing((match async for page in pages for match in page.entries), pages._completeness)

    def keys(self) -> AsyncListing[str]:
        """See `Query.keys`."""
        return self.entries(values=False, contexts=False)._map(lambda match: match.key)

    def pages(self, *, values: bool = True, contexts: bool = True) -> AsyncListing[QueryPage]:
        """See `Query.pages`."""
        return self._pages(values=values, contexts=contexts)

    async def count(self) -> int:
        """See `Query.count`."""
        total = 0
        async for page in self._pages(count=True):
            total += page.count
        return total

    def _pages(self, **contents: bool) -> AsyncListing[QueryPage]:
        self._completeness = completeness = Completeness()

        async def pages(rest: QueryRequest | None) -> AsyncGenerator[QueryPage, None]:
            while rest:
                page = await self._client._run(rest.page(**contents))
                completeness.may_be_incomplete |= page.may_be_incomplete
                yield page
                rest = rest.after(page)

        return AsyncListing(pages(self._request), completeness)
