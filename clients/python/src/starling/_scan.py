"""The pages of a scan, as steps."""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from starling._errors import InvalidRequest
from starling._integrity import Unexpected
from starling._objects import Fetched, Resolve, json_siblings_of, key_bytes, key_of, may_be_incomplete
from starling._operations import Key, Operations
from starling._retry import Request
from starling._steps import Failure, Response, Steps


@dataclass(frozen=True, kw_only=True)
class Scanned(Fetched):
    """A key of a scan or a range. `siblings` needs the option `values`, and `context` needs `clocks` or `contexts`."""

    key: str
    deleted: bool
    clock: Sequence[str] | None
    """The latest dot of each history, with `clocks`."""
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
    prefix: Key
    values: bool
    clocks: bool
    tombstones: bool
    partitions: tuple[int, int] | None
    page_size: int | None

    def __post_init__(self) -> None:
        check_partitions(self.partitions)

    def page(self, cursor: str | None) -> Steps[Page]:
        first, last = self.partitions or (None, None)
        query = {
            **self.operations.bucket_query,
            "prefix": key_bytes(self.prefix),
            **{name: "true" if getattr(self, name) else None for name in ["values", "clocks", "tombstones"]},
            "first_partition": first,
            "last_partition": last,
            "cursor": cursor,
            "limit": self.page_size,
        }
        router, request = self.operations.router, Request("GET", "/v1/scan", query, on_failure=_refuse_older_node)
        return (yield from router.send(request, router.deadline(None), lambda answer: self._parse(answer, cursor)))

    def _parse(self, response: Response, cursor: str | None) -> Page:
        page = json.loads(response.body)
        # Require the next page to differ from this page, or the scan would never end.
        if response.status != 200 or (cursor is not None and page["next"] == cursor):
            raise Unexpected("the answer is not the requested page of the scan")
        entries = [scanned_of(entry, self.values, self.operations.resolve) for entry in page["entries"]]
        return entries, page["next"], may_be_incomplete(page)


def scanned_of(entry: Any, has_values: bool, resolve: Resolve | None) -> Scanned:
    return Scanned(
        json_siblings_of(entry["siblings"]) if has_values else (),
        entry["context"] if "context" in entry else None,
        resolve,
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
