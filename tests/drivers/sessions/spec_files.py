"""Reads the files of PostgreSQL's `src/test/isolation/specs`."""

import random
import re

from steps import Step

TOKEN = re.compile(r'#[^\n]*|\([^)]*\)|(\{.*?\}|"[^"]*"|\w+)', re.DOTALL)
STATEMENT = re.compile(r"(?:'[^']*'|(\$\w*\$).*?\1|[^;])+", re.DOTALL)
# These only steer or show PostgreSQL's plans and timers.
TUNING = re.compile(
    r"EXPLAIN (?!.*ANALYZE)|SET (LOCAL )?(enable_|\w+_cost|\w*parallel|deadlock_timeout|client_min)", re.IGNORECASE
)
# In a workspace, these names take turns between the gateways, and none is the guest's.
SESSIONS = "abcdefhijk"


def statements(block):
    text = re.sub(r"--[^\n]*|/\*.*?\*/", "", block[1:-1], flags=re.DOTALL)
    # A table of Raftduck needs a column.
    text = re.sub(r"(CREATE TABLE \w+) \(\);", r"\1 (unused int);", text)
    # As a column, this function returns a list in Raftduck.
    text = re.sub(r"(?i)SELECT (generate_series\([^()]*\))", r"SELECT unnest(ARRAY(SELECT * FROM \1))", text)
    # Otherwise it would depend on the machine whether a statement gets as far as its wait.
    text = text.replace("_timeout = '10ms'", "_timeout = '2s'")
    # Raftduck sends a record as text, in DuckDB's format.
    text = text.replace("SELECT ROW(", "SELECT concat_ws(',', ")
    found = (" ".join(match[0].split()) for match in STATEMENT.finditer(text))
    return [sql for sql in found if sql and not TUNING.match(sql)]


def created(setup, kinds="TABLE"):
    return [match[1] for sql in setup if (match := re.match(rf"(?i)CREATE (?:\w+ )?(?:{kinds}) ([\w.]+)", sql))]


def needed(setup, script):
    """The setup without the tables and views that have nothing to do with the script."""
    names = created(setup, "TABLE|VIEW")

    def named(sql):
        return {name for name in names if re.search(rf"(?i)\b{name}\b", sql)}

    used, groups = named(" ".join(step.sql for step in script)), list(map(named, setup))
    for group in groups * len(names):
        if group & used:
            used |= group
    return [sql for sql, group in zip(setup, groups) if group <= used]


class Spec:
    def __init__(self, path):
        self.name, self.setup, self.before, self.after = path.stem, [], [], []
        self.steps, self.sessions, self.listed = {}, {}, []
        tokens, session = filter(None, TOKEN.findall(path.read_text())), None
        for token in tokens:
            match token:
                case "session":
                    next(tokens)
                    session = SESSIONS[len(self.sessions)]
                    self.sessions[session] = []
                case "setup" if not session:
                    self.setup += statements(next(tokens))
                case "teardown" if not session:
                    # The whole schema is dropped instead.
                    next(tokens)
                case "setup":
                    self.before += [(session, sql) for sql in statements(next(tokens))]
                case "teardown":
                    self.after += [(session, sql) for sql in statements(next(tokens))]
                case "step":
                    name = next(tokens).strip('"')
                    self.steps[name] = [(session, sql) for sql in statements(next(tokens))]
                    self.sessions[session].append(name)
                case "permutation":
                    self.listed.append([])
                case _:
                    self.listed[-1].append(token.strip('"'))

    def permutations(self, sample):
        """Those that it lists, or else at most `sample` of all, which are the same in each run."""
        source = random.Random(self.name)
        return self.listed or list(dict.fromkeys(self.shuffled(source) for _ in range(sample)))

    def shuffled(self, source):
        turns = [turn for names in self.sessions.values() for turn in [iter(names)] * len(names)]
        source.shuffle(turns)
        return tuple(map(next, turns))

    def script(self, permutation):
        lines = [*self.before, *(line for name in permutation for line in self.steps[name]), *self.after]
        return [Step(*line) for line in lines] + [Step(session, "ROLLBACK") for session in self.sessions]
