"""A listing may be incomplete if any of its pages says so."""

import asyncio
import json

import pytest

from starling import AsyncClient, Client

PATIENT = {"timeout": 60, "patience": 60}


def flag_next_answer(proxy, is_flagged):
    flags = [{"may_be_incomplete": True}] * is_flagged

    def change(answer):
        if flags:
            answer.body = json.dumps(json.loads(answer.body) | flags.pop()).encode()
            for header in ["x-starling-check", "x-starling-body-crc32"]:
                answer.headers.pop(header, None)

    proxy.change_answer = change


def listings(client, name):
    """Each listing, with its number of items."""
    buckets = [(client.bucket(name), 2), (client.counters(name), 1), (client.sets(name), 0)]
    return [(method(page_size=1), count) for bucket, count in buckets for method in [bucket.keys, bucket.scan]]


@pytest.mark.parametrize("is_flagged", [False, True])
def test_a_listing_keeps_the_flag_of_its_first_page(proxy, name, is_flagged):
    async def check_async():
        async with AsyncClient(proxy.url, **PATIENT) as client:
            for listing, count in listings(client, name):
                flag_next_answer(proxy, is_flagged)
                assert (len([item async for item in listing]), listing.may_be_incomplete) == (count, is_flagged)
                await listing.aclose()

    with Client(proxy.url, **PATIENT) as client:
        client.bucket(name).put("alice", "figs")
        client.bucket(name).put("bob", "tea")
        client.counters(name).add("home", 1)
        for listing, count in listings(client, name):
            flag_next_answer(proxy, is_flagged)
            assert (len(list(listing)), listing.may_be_incomplete) == (count, is_flagged)
            listing.close()
        flag_next_answer(proxy, is_flagged)
        assert client.buckets().may_be_incomplete == is_flagged
    asyncio.run(check_async())
