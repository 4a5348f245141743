"""Whatever a proxy changes, a request either works or fails. It never returns a wrong or missing value."""

import gzip
import zlib

import httpx
import pytest

from starling import Client, InvalidRequest, OutcomeUnknown, Unavailable, UnexpectedAnswer

PATIENT = {"timeout": 60, "patience": 60}


def union(siblings):
    return ",".join(sorted(sibling.text for sibling in siblings))


@pytest.fixture
def direct(node, name):
    with Client(node, **PATIENT) as client:
        bucket = client.bucket(name, resolve=union)
        bucket.put("one", "figs", metadata={"shop": "north"}, ttl=3600)
        for value in ["apples", "pears", "plums"]:
            bucket.put("three", value)
        bucket.put("packed", gzip.compress(b"tea"), content_encoding="gzip")
        yield bucket


@pytest.fixture
def client(proxy):
    with Client(proxy.url, **PATIENT) as client:
        yield client


@pytest.fixture
def proxied(client, name, direct):
    return client.bucket(name, resolve=union)


def as_from_an_older_node(change):
    def both(answer):
        for header in ["x-starling-check", "x-starling-body-crc32"]:
            answer.headers.pop(header, None)
        change(answer)

    return both


@pytest.fixture(params=[lambda change: change, as_from_an_older_node], ids=["checked", "older"])
def change_answers(request, proxy):
    return lambda change: setattr(proxy, "change_answer", request.param(change))


def compress(coding, function):
    def change(answer):
        if answer.body and "content-encoding" not in answer.headers:
            answer.body = function(answer.body)
            answer.headers |= {"content-encoding": coding, "etag": f"W/{answer.headers.get('etag')}"}

    return change


def drop(header):
    return lambda message: message.headers.pop(header, None)


def page(status, body=b"<html>secret</html>", **headers):
    def change(answer):
        answer.line, answer.body = status, body * (status not in {204, 304})
        answer.headers = {"content-type": "text/html", "last-modified": "Fri, 25 Dec 2026 22:53:39 GMT", **headers}

    return change


def cut(length):
    def change(answer):
        answer.body = answer.body[:length]

    return change


def add_charset(answer):
    if "content-type" in answer.headers:
        answer.headers["content-type"] += "; charset=utf-8"


@pytest.mark.parametrize("change", [compress("gzip", gzip.compress), compress("deflate", zlib.compress), add_charset])
def test_everything_works_behind_a_proxy_that_changes_only_the_form(change_answers, change, client, name, proxied):
    change_answers(change)
    proxied.update("three", lambda cart: cart + b",milk")
    texts = [proxied.get(key).text for key in ["one", "three", "packed", "absent"]]
    assert texts == ["figs", "apples,pears,plums,milk", "tea", None]
    assert list(proxied.keys(page_size=2)) == ["one", "packed", "three"]
    assert name in client.buckets()
    assert proxied.delete("one") and not proxied.delete("one")
    with pytest.raises(InvalidRequest, match="ttl"):
        proxied.put("one", "figs", ttl=0)


def test_a_path_prefix_is_kept_and_a_wrong_one_is_no_missing_key(proxy, name, direct):
    with Client(f"{proxy.url}/db/", **PATIENT) as client:
        with pytest.raises(InvalidRequest):
            client.bucket(name).get("one")
        proxy.change_request = lambda request: setattr(request, "line", request.line.removeprefix("/db"))
        assert client.bucket(name).get("one").text == "figs"


@pytest.mark.parametrize("status", [200, 204, 206, 300, 302, 304, 404])
def test_a_page_of_the_proxy_is_no_result(proxy, client, proxied, status):
    proxy.change_answer = page(status, location="/login")
    calls = [lambda: proxied.get("one"), lambda: proxied.delete("one"), lambda: list(proxied.keys()), client.buckets]
    for call in calls:
        with pytest.raises(InvalidRequest if status in {302, 404} else UnexpectedAnswer, match="proxy") as raised:
            call()
        assert "secret" not in str(raised.value)


def test_a_page_of_the_proxy_acknowledges_no_write_and_is_not_retried(proxy, proxied):
    proxy.change_answer = page(200)
    with pytest.raises(OutcomeUnknown, match="proxy"):
        proxied.put("new", "figs")
    assert proxy.methods == ["PUT"]


def test_a_redirect_that_turns_a_write_into_a_read_acknowledges_nothing(proxy, name):
    proxy.change_answer = lambda answer: page(302 if len(proxy.methods) == 1 else 204, location="/ping")(answer)
    with Client(proxy.url, http=httpx.Client(follow_redirects=True), **PATIENT) as client:
        with pytest.raises(InvalidRequest, match="status 302"):
            client.bucket(name).put("k", "figs")


def test_the_user_agent_of_an_httpx_client_is_kept(proxy):
    agents = []
    proxy.change_request = lambda request: agents.append(request.headers["user-agent"])
    for http in [None, httpx.Client(headers={"user-agent": "shop"})]:
        with Client(proxy.url, http=http, **PATIENT) as client:
            client.buckets()
    assert agents == ["starling-python", "shop"]


def test_a_size_limit_of_the_proxy_is_named(proxy, proxied):
    proxy.change_answer = page(413)
    with pytest.raises(InvalidRequest, match="413.*proxy's limit"):
        proxied.put("new", "figs")


@pytest.mark.parametrize(
    ("key", "change"),
    [
        ("one", drop("x-riak-vclock")),
        ("one", drop("last-modified")),
        ("three", drop("x-riak-vclock")),
        ("three", drop("content-type")),
        ("three", cut(0)),
        ("three", cut(-10)),
        ("three", compress("br", bytes)),
        ("three", compress("gzip", lambda body: gzip.compress(body)[:-9])),
    ],
)
def test_an_incomplete_answer_fails_an_update_before_it_writes(change_answers, change, key, proxy, proxied):
    change_answers(change)
    with pytest.raises(UnexpectedAnswer):
        proxied.update(key, lambda value: "lost")
    assert proxy.methods == ["GET"]


def test_siblings_without_their_values_are_an_error(proxy, proxied):
    proxy.change_request = drop("accept")
    with pytest.raises(UnexpectedAnswer, match="Accept"):
        proxied.get("three")


def test_a_delete_does_not_take_a_missing_context_for_a_missing_key(change_answers, proxied):
    change_answers(drop("x-riak-vclock"))
    with pytest.raises(UnexpectedAnswer):
        proxied.delete("one")


@pytest.mark.parametrize("length", [4, None])
def test_a_value_that_is_cut_off_by_the_end_of_the_connection_is_not_returned(change_answers, proxied, length):
    def change(answer):
        answer.body, answer.headers["content-length"] = answer.body[:2], length

    change_answers(change)
    with pytest.raises(Unavailable):
        proxied.get("one", timeout=0.3)


@pytest.mark.parametrize("body", [b"{}", b"[]", b'{"keys":[]}', b'{"keys":["a"],"next":null}', b'{"buckets":"abc"}'])
def test_other_json_is_no_list(proxy, client, proxied, body):
    proxy.change_answer = page(200, body)
    for call in [lambda: list(proxied.keys()), client.buckets]:
        with pytest.raises(UnexpectedAnswer):
            call()


def test_a_listing_that_repeats_a_page_ends(proxy, proxied):
    proxy.change_answer = page(200, b'{"keys":[{"utf8":"a"}],"next":{"utf8":"a"}}')
    keys = proxied.keys()
    assert next(keys) == "a"
    with pytest.raises(UnexpectedAnswer):
        next(keys)


def compress_again(answer):
    answer.body, answer.headers["content-encoding"] = gzip.compress(answer.body), ["gzip", "gzip"]


def test_compression_on_top_of_a_stored_encoding_is_removed(proxy, proxied):
    proxy.change_answer = as_from_an_older_node(compress_again)
    assert proxied.get("packed").text == "tea"


@pytest.mark.parametrize(
    ("key", "change"),
    [
        ("one", drop("x-riak-meta-shop")),
        ("one", drop("x-starling-expires-at")),
        ("one", lambda answer: answer.headers.update({"content-type": "text/html"})),
        ("one", cut(2)),
        ("one", compress("br", bytes)),
        ("packed", drop("content-encoding")),
        ("packed", compress_again),
    ],
)
def test_the_check_finds_changes_that_leave_a_plausible_answer(proxy, proxied, key, change):
    proxy.change_answer = change
    with pytest.raises(UnexpectedAnswer):
        proxied.get(key)


def test_the_check_finds_a_cached_answer(proxy, proxied):
    answers = []
    proxy.change_answer = lambda answer: answers.append(vars(answer).copy()) or vars(answer).update(answers[0])
    assert proxied.get("absent").value is None
    with pytest.raises(UnexpectedAnswer, match="another request"):
        proxied.get("one")


@pytest.mark.parametrize("header", ["x-riak-vclock", "if-none-match", "idempotency-key", "x-riak-meta-a_b"])
def test_the_check_stops_a_write_that_has_lost_a_header(proxy, direct, proxied, header):
    proxy.change_request = drop(header)
    with pytest.raises(InvalidRequest, match=f"(?i){header}"):
        proxied.put("one", "milk", context=direct.get("one").context, if_absent=True, metadata={"a_b": "c"})
    assert direct.get("one").text == "figs"


def test_the_check_finds_a_proxy_that_drops_the_check(proxy, proxied):
    proxy.change_request = drop("x-starling-check")
    with pytest.raises(UnexpectedAnswer, match="did not reach the node"):
        proxied.get("one")
