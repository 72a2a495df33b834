"""Compares the permutations of an isolation spec on both servers."""

import re
from contextlib import nullcontext
from threading import Lock

from spec_files import created, needed
from spec_players import WRITE, Emulation, Postgres, Raftduck
from workspace import Workspace

EQUAL, WAITING, ALLOWED, UNSUPPORTED, WRONG = "equal", "differ in waiting", "allowed", "unsupported", "WRONG"
# SQLSTATEs for missing features, bad syntax, and names that are unknown.
REFUSALS = "0A", "26", "34", "3F", "42"
# Raftduck accepts some of these, but with another meaning or none.
POSTGRES_ONLY = (
    r"(?i)\b(pg_(?!(try_)?advisory)\w+|txid_\w+|ctid|xmin|xmax|tableoid|EXPLAIN|TRIGGER|PREPARE TRANSACTION)\b"
)
# The specs' keys of advisory locks are not separated by schemas.
ADVISORY_KEYS = Lock()


def judge_spec(testbed, postgres, spec, sample):
    """Yields each permutation with its verdict, and the details of that."""
    with Workspace(testbed) as space, Workspace(postgres) as reference:
        judge = Judge(space, reference, spec.setup)
        for permutation in spec.permutations(sample):
            yield permutation, *judge.verdict(spec.script(permutation))


class Judge:
    def __init__(self, space, reference, setup):
        self.raftduck, self.postgres, self.emulation = Raftduck(space), Postgres(reference), Emulation(reference)
        # Both do without what one refuses, since most permutations need only some of the objects.
        self.accepted, self.refused = self.postgres.set_up(self.raftduck.set_up(setup)), {}
        self.unfilled = set(re.findall(r"(?im)^INSERT INTO (\w+)", "\n".join(set(setup) - set(self.accepted))))

    def play(self, player, script):
        assert len(player.set_up(self.setup)) == len(self.setup), f"the setup fails: {self.setup}"
        with ADVISORY_KEYS if any(step.has("advisory") for step in script) else nullcontext():
            return player.play(script)

    def verdict(self, script):
        for step in script:
            if step.sql in self.refused or step.has(POSTGRES_ONLY):
                return UNSUPPORTED, self.refused.get(step.sql, "only in PostgreSQL")
        self.setup = needed(self.accepted, script)
        if self.unfilled.intersection(created(self.setup)):
            return UNSUPPORTED, "an INSERT of the setup is refused"
        actual = self.play(self.raftduck, script)
        if refusal := self.refusal(script, actual):
            return UNSUPPORTED, refusal
        expected = self.play(self.postgres, script)
        if actual.outcomes == expected.outcomes:
            return EQUAL if actual.waited == expected.waited else WAITING, ""
        emulated = self.play(self.emulation, script)
        if actual.outcomes == emulated.outcomes:
            return ALLOWED, ", ".join(sorted(self.emulation.used))
        if self.ran_again(script, actual):
            return ALLOWED, "RUNS_AGAIN"
        return WRONG, "\n".join(self.describe(script, actual, expected, emulated))

    def refusal(self, script, trace):
        """The error of a statement that Raftduck also refuses while no other session is active."""
        for step in script:
            outcome = trace.outcomes.get(step)
            if outcome and (outcome.error or "").startswith(REFUSALS):
                alone = self.play(self.raftduck, [it for it in script if it.session == step.session])
                if alone.outcomes[step] == outcome:
                    return self.refused.setdefault(step.sql, f"{step.sql[:60]}: {outcome}")
        return None

    def ran_again(self, script, actual):
        """Whether PostgreSQL agrees if the writes that may run again begin only after their waits."""
        late = {step for step in actual.waited if self.may_run_again(step, script)}
        if not late or not set(script) <= actual.outcomes.keys() or late != actual.waited:
            return False
        return self.play(self.emulation, sorted(script, key=list(actual.outcomes).index)).outcomes == actual.outcomes

    def may_run_again(self, step, script):
        has_snapshot = any(it.session == step.session and it.has("(?i)REPEATABLE|SERIALIZABLE") for it in script)
        if has_snapshot or not step.has(WRITE):
            return False
        table = re.search(r"(?i)(?:INTO|UPDATE|DELETE FROM) (\w+)", step.sql)[1]
        has_key = any(re.match(rf"(?i)CREATE TABLE {table}\b.*PRIMARY KEY", sql) for sql in self.setup)
        return not has_key or step.has(r"(?i)\b(SELECT|USING|SET .* FROM|RETURNING)\b|^DELETE FROM \w+$")

    def describe(self, script, actual, expected, emulated):
        yield from (f"setup: {sql}" for sql in self.setup)
        for key in dict.fromkeys([*script, *expected.outcomes, *actual.outcomes]):
            yield f"{key}{'  -- waits' * (key in actual.waited)}"
            if actual.outcomes.get(key) != emulated.outcomes.get(key):
                for title, trace in ("got", actual), ("expected", emulated), ("PostgreSQL", expected):
                    yield f"    -- {title:10} {'a wait, and ' * (key in trace.waited)}{trace.outcomes.get(key)}"
