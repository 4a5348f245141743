"""The recipes of the manual keep their promises with concurrent workers, in Python and in JavaScript."""

import json
import re
import runpy
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from threading import Barrier

import pytest

from cluster import ROOT, WAIT_LIMIT, Cluster, eventually
from starling import Client, ConditionNotMet, Delete

EXAMPLES = ROOT / "examples"
QUEUES = {"python": [sys.executable, "work_queue.py"], "javascript": ["node", "work-queue.mjs"]}
EMAILS = {"python": [sys.executable, "unique_email.py"], "javascript": ["node", "unique-email.mjs"]}
WORKERS = 4


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3) as cluster:
        yield cluster


@pytest.fixture
def client(cluster, monkeypatch):
    """Points the examples at the cluster, and empties their buckets."""
    monkeypatch.setenv("STARLING_URLS", ",".join(cluster.urls))
    monkeypatch.setenv("PYTHONPATH", str(ROOT / "clients/python/src"))
    with Client(cluster.urls, timeout=WAIT_LIMIT) as client:
        for bucket in [*map(client.strict, ["users", "emails", "results"]), client.ordered_strict("queue")]:
            bucket.put_many(Delete(entry.key, entry.context) for entry in bucket.scan())
        yield client


def run(*command, check=True):
    done = subprocess.run(command, cwd=EXAMPLES, capture_output=True, text=True, timeout=WAIT_LIMIT, check=False)
    assert done.returncode == 0 or not check, done.stdout + done.stderr
    return done


def run_javascript(module, code):
    script = f'import * as recipe from "./{module}"; console.log(JSON.stringify(await ({code})));'
    return json.loads(run("node", "--input-type=module", "--eval", script).stdout)


def test_the_code_of_the_guide_is_that_of_the_examples():
    blocks = re.findall(r"^```python\n(.*?)^```$", (ROOT / "docs/guide/recipes.md").read_text(), re.M | re.S)
    sources = (EXAMPLES / "unique_email.py").read_text() + (EXAMPLES / "work_queue.py").read_text()
    assert blocks and [block for block in blocks if block not in sources] == []


@pytest.mark.parametrize("command", EMAILS.values(), ids=EMAILS)
def test_an_address_is_free_again_after_a_change_or_a_delete(client, command):
    steps = ["ann a@x", "ann a@x", "bob A@x", "ann b@x", "bob a@x", "cy b@x", "ann", "ann", "cy b@x"]
    assert [run(*command, *step.split(), check=False).returncode for step in steps] == [0, 0, 1, 0, 0, 1, 0, 0, 0]
    assert {entry.key: entry.text for entry in client.strict("emails").scan()} == {"a@x": "bob", "b@x": "cy"}
    assert list(client.strict("users").keys()) == ["bob", "cy"]


def race_in_python(pairs):
    set_email = runpy.run_path(str(EXAMPLES / "unique_email.py"))["set_email"]
    barrier = Barrier(len(pairs), timeout=WAIT_LIMIT)

    def race(pair):
        barrier.wait()
        return set_email(*pair)

    with ThreadPoolExecutor(len(pairs)) as pool:
        return list(pool.map(race, pairs))


def race_in_javascript(pairs):
    return run_javascript("unique-email.mjs", f"Promise.all({json.dumps(pairs)}.map((it) => recipe.setEmail(...it)))")


@pytest.mark.parametrize("race", [race_in_python, race_in_javascript])
def test_concurrent_users_never_share_an_address_and_leave_none_behind(client, race):
    for round in range(3):
        assert sum(race([(f"user{user}", f"{round}@x") for user in range(WORKERS)])) == 1
        assert all(race([("user0", f"{round}-{address}@x") for address in range(WORKERS)]))
        users = sorted((entry.json["email"], entry.key) for entry in client.strict("users").scan())
        assert users == sorted((entry.key, entry.text) for entry in client.strict("emails").scan())


@pytest.mark.parametrize("command", QUEUES.values(), ids=QUEUES)
def test_concurrent_workers_claim_and_finish_each_job_once(client, command):
    texts = [f"job {number}" for number in range(40)]
    run(*command, *texts, texts[0])
    with ThreadPoolExecutor(WORKERS) as pool:
        log = "".join(pool.map(lambda _: run(*command).stdout, range(WORKERS)))
    # A busy machine may cause a second attempt, but never two claims of one attempt.
    claims = Counter(re.findall(r"^claimed (.*)$", log, re.M))
    finishes = Counter(re.findall(r"^finished (.*)$", log, re.M))
    assert len(claims) >= len(texts) and set(claims.values()) == set(finishes.values()) == {1}
    results = {entry.parts[1]: entry.json for entry in client.strict("results").scan()}
    assert results == {text: {"sent": text.upper()} for text in texts}
    run(*command, texts[0])
    assert client.ordered_strict("queue").range("mail").count() == 0


@pytest.mark.parametrize("command", QUEUES.values(), ids=QUEUES)
def test_the_job_of_a_stalled_worker_is_taken_over_and_that_worker_cannot_finish_it(client, command, monkeypatch):
    monkeypatch.setenv("LEASE_SECONDS", "1")
    stalled = runpy.run_path(str(EXAMPLES / "work_queue.py"))
    run(*command, "a")
    claim = stalled["claim_next"]()
    assert "claimed mail/a, attempt 2" in run(*command).stdout
    with pytest.raises(ConditionNotMet):
        stalled["finish"](claim, {"sent": "late"})
    assert client.strict("results").get("mail/a").json == {"sent": "A"}


def test_a_javascript_worker_cannot_finish_a_job_that_was_taken_over(client, monkeypatch):
    monkeypatch.setenv("LEASE_SECONDS", "-1")
    run(*QUEUES["javascript"], "a")
    late = "recipe.claimNext().then(async (first) => (await recipe.claimNext()) && recipe.finish(first, {}))"
    assert run_javascript("work-queue.mjs", f"{late}.catch((error) => error.name)") == "ConditionNotMet"


@pytest.mark.parametrize("command", QUEUES.values(), ids=QUEUES)
def test_a_job_that_crashes_every_worker_is_given_up(client, command, monkeypatch):
    monkeypatch.setenv("LEASE_SECONDS", "0")
    crashing = runpy.run_path(str(EXAMPLES / "work_queue.py"))
    run(*command, "a")
    for _ in range(crashing["MAX_ATTEMPTS"]):
        eventually("the lease has ended", crashing["claim_next"])
    run(*command)
    assert client.strict("results").get("mail/a").json == {"failed": "a"}
