"""Runs many seeds at once, and prints each failure as a script."""

import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

from history_model import History
from interleavings import Interleavings
from retention_model import Retention
from shrinking import shrink
from timeline import run_together
from workspace import Workspace

MODELS = {model.__name__: model for model in (History, Retention)}


class Campaign:
    def __init__(self, testbed, postgres, jobs, shrink_seconds):
        self.testbed, self.postgres, self.jobs, self.shrink_seconds = testbed, postgres, jobs, shrink_seconds
        self.failed = []

    def report(self, title, failure, run_script, run_again=None):
        # An outage that the script itself causes comes back.
        if failure and failure.is_outage and run_again:
            print(f"-- {title} runs again after the error {failure.error}", flush=True)
            failure = run_again()
        if failure:
            self.failed.append(title)
            print(f"-- {title}\n{shrink(failure, run_script, self.shrink_seconds)}\n", flush=True)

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
                    run = partial(runner.run_seed, seed)
                    self.report(f"interleaving {seed}", run(), runner.run_script, run)
                    runner.counts["interleavings"] += 1
                    if seed % 500 == 0:
                        print(f"-- reached seed {seed}", flush=True)
                    if time.monotonic() > deadline:
                        break
                return runner.counts, Counter({reason.name: n for reason, n in runner.oracle.dropped.items()})

        with ThreadPoolExecutor(self.jobs) as pool:
            try:
                results = list(pool.map(job, range(min(self.jobs, len(seeds)))))
            finally:
                # Also after an interrupt, the pool waits for its jobs.
                deadline = 0
        for title, counts in zip(["ran", "dropped steps"], zip(*results)):
            print(f"-- {title}: {', '.join(f'{n} {name}' for name, n in sum(counts, Counter()).items())}", flush=True)

    def timelines(self, seeds, episodes=2):
        models = list(MODELS.values())
        for start in range(0, len(seeds), self.jobs):
            batch = seeds[start : start + self.jobs]
            scripts = [models[seed % len(models)].generate(seed, episodes) for seed in batch]
            for seed, script, failure in zip(batch, scripts, run_together(self.testbed, MODELS, scripts)):
                self.report(f"timeline {seed}", failure, self.run_timeline, partial(self.run_timeline, script))

    def run_timeline(self, script):
        return run_together(self.testbed, MODELS, [script])[0] if script and script[0] in MODELS else None

    def replay(self, title, script):
        if script[0] in MODELS:
            self.report(title, self.run_timeline(script), self.run_timeline)
        else:
            with self.runner() as runner:
                self.report(title, runner.run_script(script), runner.run_script)
