"""Scripts that are checked against a model in Python, while the cluster is disrupted between their phases.

A script's first line names its model. The others are disruptions, or the model's methods with a number from which
they derive their arguments. To cover a feature, add a method with `@operation`.
"""

import copy
import itertools
import random
import re
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from shrinking import Failure
from workspace import JANITOR, PATIENCE, Workspace

DISRUPTIONS = "split", "kill", "restore"


def operation(weight):
    def mark(method):
        method.weight = weight
        return method

    return mark


class Timeline:
    """A subclass has `setup`, which sets `committed`, and `check`."""

    def __init__(self, space, script):
        self.space, self.remaining, self.log = space, ["setup", *script[1:]], [script[0]]
        # The state as session a sees it within its transaction.
        self.open = None
        self.numbers, self.failure = itertools.count(1), None

    @classmethod
    def generate(cls, seed, episodes):
        source = random.Random(seed)
        methods = {name: method for name, method in vars(cls).items() if hasattr(method, "weight")}
        weights = [method.weight * source.choice([0.1, 1, 1, 3]) for method in methods.values()]

        def some(most):
            names = source.choices(list(methods), weights, k=source.randint(1, most))
            return [f"{name} {source.randrange(100)}" for name in names]

        script = [cls.__name__]
        for disruption in DISRUPTIONS:
            for _ in range(episodes):
                script += [*some(4), "begin", *some(5), source.choice(["commit", "commit", "rollback"])]
            script += ["check 0", disruption]
        return [*script, *some(4), "check 0"]

    @property
    def state(self):
        return self.open or self.committed

    def new_name(self):
        return f"name{next(self.numbers)}"

    def run_until(self, disruption):
        """Runs up to the script's next disruption. Returns whether it is this one."""
        try:
            while self.remaining and self.remaining[0] not in DISRUPTIONS:
                line = self.remaining.pop(0)
                name, *numbers = line.split()
                self.log += [line] * (name != "setup")
                getattr(self, name)(*map(int, numbers))
                self.after_step()
            if self.remaining[:1] == [disruption]:
                self.log.append(self.remaining.pop(0))
                self.before_disruption(disruption)
                return True
        except Failure as failure:
            self.failure, failure.script, self.remaining = failure, self.log, []
        if not self.remaining:
            self.space.disconnect()
        return False

    def before_disruption(self, _):
        self.commit()
        self.after_step()
        self.space.disconnect()

    def after_step(self):
        pass

    def teardown(self):
        pass

    def begin(self):
        if not self.open:
            self.do("BEGIN")
            self.open = copy.deepcopy(self.committed)

    def commit(self):
        if self.open:
            self.do("COMMIT")
            self.committed, self.open = self.open, None

    def rollback(self):
        if self.open:
            self.do("ROLLBACK")
            self.open = None

    def verify(self, is_right, sql, expected, actual):
        if not is_right:
            raise Failure(re.sub(r"'.*'|\d+", "", sql), sql, expected, actual)

    def do(self, sql, session="a"):
        if session == "a" and len(self.log) > 1:
            self.log[-1] += f"  -- {sql}"
        outcome = self.space[session].run(self.space.expand(sql))
        self.verify(not outcome.error, f"{session}: {sql}", "no error", outcome)
        return outcome.rows

    def await_moves(self):
        """Waits until the rows of the workspace's tables are in their places."""
        query = f"FROM raftduck.moved_rows WHERE schema_name = '{self.space.schema}' AND pending_rows > 0"
        deadline = time.monotonic() + 2 * PATIENCE
        while pending := self.do(query, JANITOR):
            self.verify(time.monotonic() < deadline, query, "no pending rows", pending)
            time.sleep(0.3)

    def expect(self, query, rows, session="b", errors=()):
        outcome, rows = self.space[session].run(query), sorted(rows)
        is_right = outcome.error in errors if outcome.error else Counter(outcome.rows) == Counter(rows)
        self.verify(is_right, f"{session}: {query}", " or ".join([str(rows), *errors]), outcome)


def run_together(testbed, models, scripts):
    """Runs scripts that share their disruptions, and returns a failure or None for each."""
    with ExitStack() as stack, ThreadPoolExecutor(len(scripts)) as pool:
        timelines = [models[script[0]](stack.enter_context(Workspace(testbed)), script) for script in scripts]
        for disruption in itertools.cycle(DISRUPTIONS):
            if True in list(pool.map(Timeline.run_until, timelines, itertools.repeat(disruption))):
                getattr(testbed, disruption)()
            if not any(timeline.remaining for timeline in timelines):
                break
        for timeline in timelines:
            timeline.teardown()
    return [timeline.failure for timeline in timelines]
