"""A job that runs once among several workers. Start `python examples/job.py NAME` several times."""

import json
import math
import os
import sys
import time

from starling import Client, ConditionNotMet, LockGuard, LockLost, OutcomeUnknown, Unavailable

STEPS = int(os.environ.get("STEPS", "20"))
LOCK_SECONDS = float(os.environ.get("LOCK_SECONDS", "5"))

client = Client(os.environ.get("STARLING_URLS", "127.0.0.1:7480,127.0.0.1:7481,127.0.0.1:7482").split(","))
jobs = client.strict("jobs")


def run(name: str, lock: LockGuard) -> None:
    """Continues the job after its last recorded step."""
    read = jobs.get(name)
    job = json.loads(read.text or '{"token": 0, "steps": 0}')
    if job["token"] > lock.token:
        raise LockLost("a later holder has taken over")

    def record(steps: int, context: str | None) -> str | None:
        progress = json.dumps({"token": lock.token, "steps": steps})
        return jobs.put(name, progress, context=context, if_unchanged=True).context

    # This write is the fence: an earlier holder that was only paused can record no further step.
    context = record(job["steps"], read.context)
    for step in range(job["steps"] + 1, STEPS + 1):
        lock.check()
        time.sleep(0.2)  # The work of one step.
        context = record(step, context)
        print(f"step {step} with token {lock.token}", flush=True)


def main(name: str) -> None:
    while True:
        try:
            with client.locks().lock(name, duration=LOCK_SECONDS, wait=math.inf) as lock:
                run(name, lock)
            print("the job is done")
            return
        except (LockLost, ConditionNotMet, OutcomeUnknown, Unavailable) as error:
            print(f"interrupted: {error}", flush=True)


if __name__ == "__main__":
    main(sys.argv[1] if len(sys.argv) > 1 else "report")
