"""The pages of a scan, as steps."""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from starling._errors import InvalidRequest
from starling._integrity import Unexpected
from starling._objects import Fetched, json_siblings_of, key_of, may_be_incomplete
from starling._operations import Operations
from starling._paging import Contents, send_page
from starling._parts import Keyed, KeyPrefix
from starling._retry import Request
from starling._steps import Failure, Response, Steps


@dataclass(frozen=True, kw_only=True)
class Scanned(Fetched, Keyed):
    """A key of a scan or a range. It has its `siblings` and its `context`, unless the read has left them out."""

    key: str
    deleted: bool
    clock: Sequence[str] | None
    """The latest dot of each history. None if the context was left out."""
    cursor: str
    """A scan, a range or a query with this cursor and the same options continues after this key."""

    @property
    def exists(self) -> bool:
        """Whether the key has a value, even if the scan has left out the values."""
        return not self.deleted


Page = tuple[list[Scanned], str | None, bool]
"""The entries, the next cursor, and whether the page may be incomplete. An empty page need not be the last."""


@dataclass(frozen=True)
class Scan:
    operations: Operations
    prefix: KeyPrefix
    contents: Contents
    tombstones: bool
    partitions: tuple[int, int] | None
    page_size: int | None
    allow_incomplete: bool

    def __post_init__(self) -> None:
        check_partitions(self.partitions)

    def page(self, cursor: str | None) -> Steps[Page]:
        return self.contents.read(lambda: self._request(cursor))

    def _request(self, cursor: str | None) -> Steps[Page]:
        first, last = self.partitions or (None, None)
        flags = {"values": self.contents.values, "clocks": self.contents.contexts, "tombstones": self.tombstones}
        query = {
            **self.operations.bucket_query,
            "prefix": self.prefix.sent,
            **{name: "true" if is_set else None for name, is_set in flags.items()},
            "first_partition": first,
            "last_partition": last,
            "cursor": cursor,
            "limit": self.page_size,
        }
        router, request = self.operations.router, Request("GET", "/v1/scan", query, on_failure=_refuse_older_node)
        parse = partial(self._parse, cursor=cursor)
        return (yield from send_page(router, request, router.deadline(None), parse, self.allow_incomplete))

    def _parse(self, response: Response, cursor: str | None) -> Page:
        page = json.loads(response.body)
        # Require the next page to differ from this page, or the scan would never end.
        if response.status != 200 or (cursor is not None and page["next"] == cursor):
            raise Unexpected("the answer is not the requested page of the scan")
        entries = [scanned_of(entry, self.contents.values, self.operations) for entry in page["entries"]]
        return [entry for entry in entries if self.prefix.matches(entry.key)], page["next"], may_be_incomplete(page)


def scanned_of(entry: Any, has_values: bool, operations: Operations) -> Scanned:
    # A strict write refuses an empty context. With None, the write would overwrite any value.
    no_context = "" if operations.is_strict else None
    return Scanned(
        json_siblings_of(entry["siblings"]) if has_values else (),
        entry.get("context", no_context),
        operations.resolve,
        key=key_of(entry["key"]),
        deleted=entry["deleted"],
        clock=entry.get("clock"),
        cursor=entry["cursor"],
    )


def check_partitions(partitions: object) -> None:
    # A `range` excludes its end, so it is refused even if it has two items.
    is_pair = isinstance(partitions, tuple | list) and [type(end) for end in partitions] == [int, int]
    if partitions is not None and not is_pair:
        raise TypeError(f"`partitions` is an inclusive pair (first, last) of integers, not {partitions!r}")


def _refuse_older_node(node: str, failure: Failure) -> None:
    if failure.status == 404:
        raise InvalidRequest(f"{node} does not offer scans: upgrade the node, or use `keys` and `get_many`")
