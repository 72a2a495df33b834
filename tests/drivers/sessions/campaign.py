"""Runs many seeds at once, and prints each failure as a script."""

import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import groupby
from threading import Lock

from history_model import History
from interleavings import Interleavings
from retention_model import Retention
from rollup_model import Rollups
from shrinking import shrink
from spans_model import Spans
from timeline import run_together
from workspace import Workspace

MODELS = {model.__name__: model for model in (History, Retention, Rollups, Spans)}
PROGRESS_SECONDS = 30


def ranges(seeds):
    """In the form that `explore.py` takes, such as 1..7,9."""
    runs = ([seed for _, seed in run] for _, run in groupby(enumerate(sorted(seeds)), lambda it: it[1] - it[0]))
    return ",".join(f"{run[0]}..{run[-1]}" if run[1:] else str(run[0]) for run in runs)


class Progress:
    """Prints the seeds that have passed: now and then, and at any end."""

    def __init__(self, title):
        self.title, self.passed, self.lock = title, [], Lock()
        self.began = self.printed = time.monotonic()

    def add(self, seed):
        with self.lock:
            self.passed.append(seed)
            if time.monotonic() > self.printed + PROGRESS_SECONDS:
                self.print()

    def print(self):
        self.printed = time.monotonic()
        count, seconds = len(self.passed), self.printed - self.began
        print(f"-- {count} {self.title} passed in {seconds:.0f} s: {ranges(self.passed)}", flush=True)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        if self.passed:
            self.print()


class Campaign:
    def __init__(self, testbed, postgres, jobs, shrink_seconds):
        self.testbed, self.postgres, self.jobs, self.shrink_seconds = testbed, postgres, jobs, shrink_seconds
        self.failed = []

    def report(self, title, failure, run_script):
        """Returns whether the script has passed."""
        if failure:
            self.failed.append(title)
            print(f"-- {title}\n{shrink(failure, run_script, self.shrink_seconds)}\n", flush=True)
        return not failure

    @contextmanager
    def runner(self):
        with Workspace(self.postgres) as reference, Workspace(self.testbed) as space:
            yield Interleavings(reference, space)

    def interleavings(self, seeds, seconds=float("inf")):
        """Each job runs at least one seed, and begins no other after `seconds`."""
        remaining, deadline = iter(seeds), time.monotonic() + seconds

        def job(_):
            with self.runner() as runner:
                for seed in remaining:
                    if self.report(f"interleaving {seed}", runner.run_seed(seed), runner.run_script):
                        progress.add(seed)
                    runner.counts["interleavings"] += 1
                    if time.monotonic() > deadline:
                        break
                return runner.counts, Counter({reason.name: n for reason, n in runner.oracle.dropped.items()})

        with Progress("interleavings") as progress, ThreadPoolExecutor(self.jobs) as pool:
            try:
                results = list(pool.map(job, range(min(self.jobs, len(seeds)))))
            finally:
                # Also after an interrupt, the pool waits for its jobs.
                deadline = 0
        for title, counts in zip(["ran", "dropped steps"], zip(*results)):
            print(f"-- {title}: {', '.join(f'{n} {name}' for name, n in sum(counts, Counter()).items())}", flush=True)

    def timelines(self, seeds, episodes=2):
        models = list(MODELS.values())
        with Progress("timelines") as progress:
            for start in range(0, len(seeds), self.jobs):
                batch = seeds[start : start + self.jobs]
                scripts = [models[seed % len(models)].generate(seed, episodes) for seed in batch]
                for seed, failure in zip(batch, run_together(self.testbed, MODELS, scripts)):
                    if self.report(f"timeline {seed}", failure, self.run_timeline):
                        progress.add(seed)

    def run_timeline(self, script):
        return run_together(self.testbed, MODELS, [script])[0] if script and script[0] in MODELS else None

    def replay(self, title, script):
        if script[0] in MODELS:
            self.report(title, self.run_timeline(script), self.run_timeline)
        else:
            with self.runner() as runner:
                self.report(title, runner.run_script(script), runner.run_script)
