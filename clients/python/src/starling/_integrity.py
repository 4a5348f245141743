"""Detects what a proxy has changed, with the header X-Starling-Check, and removes a proxy's compression.

The header is `ID CRC NAME...` in both directions. The CRC covers the values of the named headers and parameters, and
the answer repeats the request's ID. Older nodes ignore the header, so `_objects` checks the shape of each answer too.
"""

import gzip
import os
import zlib
from collections.abc import Callable, Iterable, Mapping

from starling._steps import Response

CHECK = "x-starling-check"
BODY_CRC = "x-starling-body-crc32"
ENCODING = "content-encoding"
# Accept these encodings, or a proxy might decompress a stored value on its way to the client.
ACCEPTED_ENCODINGS = b"gzip, deflate"
DECOMPRESSORS: dict[str, Callable[[bytes], bytes]] = {
    "gzip": gzip.decompress,
    "x-gzip": gzip.decompress,
    "deflate": zlib.decompress,
    "identity": bytes,
}


class Unexpected(Exception):
    """The answer is not one that a node gives to this request. The message quotes nothing from the answer."""


def new_id() -> str:
    return os.urandom(8).hex()


def check_of(attempt_id: str, query: Mapping[str, bytes], headers: Mapping[str, str]) -> bytes:
    names = [*(f"?{name}" for name in query), *headers]
    crc = _crc_of([*query.values(), *(_checked_bytes(name, value) for name, value in headers.items())])
    return " ".join([attempt_id, crc, *names]).encode()


def verified(response: Response, attempt_id: str, is_value: bool) -> Response:
    """Checks a response, and returns it as the node sent it.

    `is_value` says whether the body is a stored value, which may have a content encoding of its own.
    """
    if CHECK in response.headers:
        names = _verified_names(response.headers, attempt_id)
        has_stored_encoding, has_crc = ENCODING in names, BODY_CRC in names
    else:
        has_stored_encoding, has_crc = is_value, False
    if not has_stored_encoding:
        response = without_encoding(response)
    if has_crc and response.headers[BODY_CRC] != f"{zlib.crc32(response.body):08x}":
        raise Unexpected("the body of the answer was changed or cut off")
    if is_value and response.ends_by_close and not has_crc:
        raise Unexpected("the answer does not state its length, so the value may be cut off")
    return response


def without_encoding(response: Response) -> Response:
    if ENCODING not in response.headers:
        return response
    headers = dict(response.headers)
    encoding = headers.pop(ENCODING)
    body = decompress(response.body, encoding) if response.body else b""
    if body is None:
        raise Unexpected("the answer has an unknown compression, or is cut off")
    return Response(response.status, headers, body, response.ends_by_close)


def decompress(body: bytes, encoding: str) -> bytes | None:
    """Decompresses a body. Returns None if an encoding is unknown, or the body does not match it."""
    try:
        for coding in reversed(encoding.split(",") if encoding else []):
            body = DECOMPRESSORS[coding.strip().lower()](body)
    except (KeyError, OSError, EOFError, zlib.error):
        return None
    return body


def _verified_names(headers: Mapping[str, str], attempt_id: str) -> list[str]:
    if headers[CHECK] == "none":
        raise Unexpected("the header X-Starling-Check did not reach the node, so others may be missing too")
    answered_id, _, rest = headers[CHECK].partition(" ")
    crc, *names = rest.split(" ")
    if answered_id != attempt_id:
        raise Unexpected("the answer belongs to another request, and may come from a cache")
    if missing := [name for name in names if name not in headers]:
        raise Unexpected(f"the answer has lost its header {missing[0]}")
    if crc != _crc_of(_checked_bytes(name, headers[name]) for name in names):
        raise Unexpected("a header of the answer was changed")
    return names


def _checked_bytes(name: str, value: str) -> bytes:
    # Leave out the parameters of the content type, because proxies add a charset.
    return value.encode().partition(b";")[0].strip().lower() if name == "content-type" else value.encode()


def _crc_of(values: Iterable[bytes]) -> str:
    return format(zlib.crc32(b"\n".join([*values, b""])), "08x")
