"""The results of listings and scans, which say whether they may be incomplete."""

from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Iterable
from typing import Any, TypeVar

T = TypeVar("T")
U = TypeVar("U")


class Completeness:
    may_be_incomplete: bool = False
    """Unreachable members could have acknowledged writes that are missing here."""


class BucketNames(list[str], Completeness):
    """A list of buckets."""

    def __init__(self, names: Iterable[str] = (), may_be_incomplete: bool = False) -> None:
        super().__init__(names)
        self.may_be_incomplete = may_be_incomplete


class Paged:
    # The generator refers to this object, and not to its listing. A cycle would delay the end of an abandoned scan.
    _completeness: Completeness

    @property
    def may_be_incomplete(self) -> bool:
        """Unreachable members could have acknowledged writes that are missing here. Check this after the last item."""
        return self._completeness.may_be_incomplete


class Listing(Paged, Generator[T, None, None]):
    """A generator of keys or entries."""

    def __init__(self, items: Generator[T, None, None], completeness: Completeness) -> None:
        self._items, self._completeness = items, completeness

    def __next__(self) -> T:
        return next(self._items)

    def send(self, value: None) -> T:
        return self._items.send(value)

    def throw(self, *error: Any) -> T:
        return self._items.throw(*error)

    def _map(self, convert: Callable[[T], U]) -> "Listing[U]":
        return Listing((convert(item) for item in self._items), self._completeness)


class AsyncListing(Paged, AsyncGenerator[T, None]):
    """An asynchronous generator of keys or entries."""

    def __init__(self, items: AsyncGenerator[T, None], completeness: Completeness) -> None:
        self._items, self._completeness = items, completeness

    def asend(self, value: None) -> Coroutine[Any, Any, T]:
        return self._items.asend(value)

    def athrow(self, *error: Any) -> Coroutine[Any, Any, T]:
        return self._items.athrow(*error)

    def aclose(self) -> Coroutine[Any, Any, None]:
        return self._items.aclose()

    def _map(self, convert: Callable[[T], U]) -> "AsyncListing[U]":
        return AsyncListing((convert(item) async for item in self._items), self._completeness)
