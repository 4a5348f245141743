"""A work queue. `work_queue.py TEXT...` adds jobs, and `work_queue.py` works until the queue is empty."""

import os
import sys
import time
from contextlib import suppress
from typing import Any, NamedTuple

from starling import Client, ConditionNotMet, OutcomeUnknown, Unavailable, make_key

QUEUE = "mail"
LEASE_SECONDS = float(os.environ.get("LEASE_SECONDS", "30"))
MAX_ATTEMPTS = 5

client = Client(os.environ.get("STARLING_URLS", "127.0.0.1:7480,127.0.0.1:7481,127.0.0.1:7482").split(","))
jobs = client.ordered_strict("queue")
results = client.strict("results")


def add(job_id: str, text: str) -> None:
    """Does nothing if the job is already queued or finished."""
    key = make_key(QUEUE, job_id)
    with suppress(ConditionNotMet), client.transaction() as t:
        t.check(results, key, if_absent=True)
        t.put(jobs, key, {"text": text, "attempts": 0, "leased_until": 0}, if_absent=True)


class Claim(NamedTuple):
    key: str
    job: dict[str, Any]
    context: str | None


def claim_next() -> Claim | None:
    for entry in jobs.range((QUEUE,)):
        if entry.json["leased_until"] > time.time():
            continue
        job = {**entry.json, "attempts": entry.json["attempts"] + 1, "leased_until": time.time() + LEASE_SECONDS}
        # The put fails if another worker was faster. Try the next job then.
        with suppress(ConditionNotMet):
            return Claim(entry.key, job, jobs.put(entry.key, job, context=entry.context).context)
    return None


def finish(claim: Claim, result: dict[str, Any]) -> None:
    """Raises `ConditionNotMet` if another worker has taken the job over."""
    with client.transaction() as t:
        t.delete(jobs, claim.key, context=claim.context)
        t.put(results, claim.key, result)


def work() -> None:
    while True:
        try:
            if claim := claim_next():
                print(f"claimed {claim.key}, attempt {claim.job['attempts']}", flush=True)
                is_hopeless = claim.job["attempts"] > MAX_ATTEMPTS
                finish(claim, {"failed": claim.job["text"]} if is_hopeless else {"sent": claim.job["text"].upper()})
                print(f"finished {claim.key}", flush=True)
                continue
            if jobs.range((QUEUE,), limit=1).count() == 0:
                return
        except (ConditionNotMet, OutcomeUnknown, Unavailable) as error:
            # If the job is still queued, a worker claims it again after its lease.
            print(f"interrupted: {error}", flush=True)
        time.sleep(0.2)


if __name__ == "__main__":
    for text in sys.argv[1:]:
        add(job_id=text, text=text)
    if len(sys.argv) == 1:
        work()
