"""Creates, lists and drops secondary indexes, as steps."""

import json
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from starling._errors import IndexBuilding, NoSuchIndex, Unavailable, UnexpectedAnswer
from starling._objects import expect_status
from starling._operations import JSON_CONTENT, Operations, repeatable_change
from starling._retry import Request, back_off
from starling._steps import Response, Sleep, Steps

FEATURE = "secondary indexes"
# The wait for a build fails after this many seconds without progress.
STALL_TIMEOUT = 60.0


@dataclass(frozen=True)
class IndexBuild:
    """How far one node has built an index. The numbers are None if the node has not reported them."""

    node: str
    percent: int | None
    records: int | None
    problem: str | None


@dataclass(frozen=True)
class Index:
    """An index, and how far it is built."""

    name: str
    fields: Sequence[str]
    """Empty for the index `riak`."""
    ready: bool
    """Whether enough running nodes have built the index for a query."""
    built: bool
    """Whether the index is ready, and no running node is still making progress with its build."""
    percent: int
    nodes: Sequence[IndexBuild]


def create_index(
    operations: Operations, name: str, fields: Sequence[str], *, wait: bool = True, timeout: float | None = None
) -> Steps[Index]:
    """Creates an index on these fields of the bucket's JSON values, and by default waits until it is built.

    Nothing changes if the same index exists. Raises `IndexExists` if an index of this name has other fields, and
    `IndexBuilding` after a minute without progress. `timeout` is for each request. Needs the permission `settings`.
    """
    check_index_name(name)
    if isinstance(fields, str) or not isinstance(fields, Sequence) or not all(isinstance(one, str) for one in fields):
        raise TypeError('`fields` is a list of strings, such as ["address.city"]')
    with repeatable_change():
        _, found = yield from _send(operations, "PUT", timeout, name, json.dumps({"fields": list(fields)}).encode())
        index = _named(name, found)
        return (yield from _wait_until_built(operations, index, timeout)) if wait else index


def drop_index(operations: Operations, name: str, *, timeout: float | None = None) -> Steps[bool]:
    """Drops an index. False if the index does not exist, even because of an earlier attempt of this call."""
    check_index_name(name)
    with repeatable_change():
        has_changed, _ = yield from _send(operations, "DELETE", timeout, name)
    return has_changed


def indexes(operations: Operations, *, timeout: float | None = None) -> Steps[list[Index]]:
    """The bucket's indexes, sorted by name."""
    _, found = yield from _send(operations, "GET", timeout)
    return found


def check_index_name(name: object) -> None:
    if not isinstance(name, str):
        raise TypeError(f"the name of an index is a str, not {type(name).__name__}")


def _wait_until_built(operations: Operations, index: Index, timeout: float | None) -> Steps[Index]:
    pauses, give_up_at = back_off(), time.monotonic() + STALL_TIMEOUT
    while not index.built:
        yield Sleep(next(pauses))
        try:
            latest = _named(index.name, (yield from indexes(operations, timeout=timeout)))
        except Unavailable as error:
            if isinstance(error, UnexpectedAnswer) or time.monotonic() >= give_up_at:
                raise
            continue
        if latest != index:
            index, give_up_at = latest, time.monotonic() + STALL_TIMEOUT
        elif time.monotonic() >= give_up_at:
            advice = "`starling index list` shows why"
            raise IndexBuilding(f"the index `{index.name}` makes no progress at {index.percent} %: {advice}")
    return index


def _named(name: str, found: list[Index]) -> Index:
    for index in found:
        if index.name == name:
            return index
    raise NoSuchIndex(f"the index `{name}` was dropped during its build")


def _send(
    operations: Operations, method: str, timeout: float | None, name: str | None = None, body: bytes | None = None
) -> Steps[tuple[bool, list[Index]]]:
    def parse(response: Response) -> tuple[bool, list[Index]]:
        expect_status(response, 200)
        reply = json.loads(response.body)
        return method != "GET" and reply["changed"], [_index_of(index) for index in reply["indexes"]]

    query, deadline = {**operations.bucket_query, "name": name}, operations.router.deadline(timeout)
    # The node waits for slow members.
    deadline.patience = max(deadline.patience, deadline.left() / 2)
    request = Request(method, "/v1/indexes", query, JSON_CONTENT if body else {}, body, feature=FEATURE)
    return operations.router.send(request, deadline, parse)


def _index_of(index: Any) -> Index:
    nodes = [IndexBuild(node["node"], node["percent"], node["records"], node["problem"]) for node in index["nodes"]]
    return Index(index["name"], index["fields"], index["ready"], index["built"], index["percent"], nodes)
