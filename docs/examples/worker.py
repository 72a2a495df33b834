"""Adds jobs to a queue, and does the queue's jobs until there are none left. See docs/guides/jobs.md.

pip install requests
"""

import os
import threading
import uuid

import requests
from requests.adapters import HTTPAdapter, Retry

URL = os.environ.get("RAFTDUCK_URL", "http://127.0.0.1:8080")
QUEUE = f"{URL}/v1/queues/averages"
LEASE_MS = 30_000
http = requests.Session()
http.headers["Authorization"] = "Bearer " + os.environ.get("RAFTDUCK_TOKEN", "local-dev-token-123")
# For example while a leader is replaced.
retry = Retry(10, backoff_factor=0.2, status_forcelist=[429, 503], allowed_methods=None)
http.mount(URL, HTTPAdapter(max_retries=retry))


def run(payload: dict) -> float:
    """The work itself. It may happen twice, as with every queue."""
    return sum(payload["celsius"]) / len(payload["celsius"])


def report(job: dict, action: str, **fields) -> bool:
    """False if the lease is over: another worker may have the job, or it was cancelled, and maybe deleted."""
    reply = http.post(f"{QUEUE}/jobs/{job['id']}/{action}", json={"lease": job["lease"], **fields})
    assert reply.ok or reply.status_code in (404, 409), reply.text
    return reply.ok


def extend(job: dict, done: threading.Event) -> None:
    while not done.wait(LEASE_MS / 3_000) and report(job, "extend", lease_ms=LEASE_MS):
        pass


def work(job: dict) -> None:
    done = threading.Event()
    threading.Thread(target=extend, args=(job, done), daemon=True).start()
    try:
        result = run(job["payload"])
    except (KeyError, ZeroDivisionError) as error:
        report(job, "fail", error=repr(error), dead=True)  # another attempt would fail too
    except Exception as error:
        report(job, "fail", error=repr(error))  # the next attempt comes after a delay that grows
    else:
        if report(job, "complete", result=result):
            print(job["payload"]["sensor"], result)
    finally:
        done.set()


readings = [{"sensor": "a", "celsius": [20.5, 21.5]}, {"sensor": "b", "celsius": [5.0]}]
added = http.post(
    f"{QUEUE}/jobs",
    json=[{"payload": reading} for reading in readings],
    headers={"Idempotency-Key": str(uuid.uuid4())},  # so that a retry adds nothing twice
)
assert added.ok, added.text
while True:
    leased = http.post(f"{QUEUE}/lease", json={"wait_ms": 1_000, "lease_ms": LEASE_MS})
    assert leased.ok, leased.text
    if not leased.json()["jobs"]:
        break  # a real worker would wait for more
    work(leased.json()["jobs"][0])
