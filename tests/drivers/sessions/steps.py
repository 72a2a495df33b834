"""A step of an interleaving is a line `session: SQL`. Its traits are read from the text, so scripts can be edited."""

import re
from dataclasses import dataclass
from functools import cached_property

# The session that creates the tables, and reads them at the end.
SETUP = "setup"
TABLES = "t", "u", "listed"
# No two statements insert the same id from this one on.
FIRST_FRESH_ID = 100
KINDS = {
    "begin": r"BEGIN",
    "end": r"(COMMIT|ROLLBACK)$",
    "savepoint": r"SAVEPOINT",
    "undo": r"ROLLBACK TO",
    "release": r"RELEASE",
    "advisory": r"SELECT pg_\w*advisory",
    "lock": r"LOCK|SELECT .* FOR (UPDATE|SHARE)",
    "query": r"SELECT",
    "write": r"INSERT|UPDATE|DELETE|MERGE",
    "access": r"GRANT|REVOKE|\w+ POLICY|.* ROW LEVEL SECURITY",
    "ddl": r"ALTER|CREATE|DROP|TRUNCATE",
    "vacuum": r"VACUUM",
}


@dataclass(frozen=True, eq=False)
class Step:
    session: str
    sql: str

    @classmethod
    def parse(cls, line):
        return cls(*map(str.strip, line.split(":", 1)))

    def __str__(self):
        return f"{self.session}: {self.sql}"

    def has(self, pattern):
        return re.search(pattern, self.sql) is not None

    @cached_property
    def kind(self):
        return next(kind for kind, pattern in KINDS.items() if re.match(pattern, self.sql))

    @cached_property
    def objects(self):
        """The tables or advisory locks that it names, beginning with its target."""
        return re.findall(rf"\b(?:{'|'.join(TABLES)})\b|\$space, \d+", self.sql)

    @cached_property
    def target(self):
        return next(iter(self.objects), None)

    @cached_property
    def locks(self):
        """The objects that it locks as a whole."""
        if self.kind not in ("lock", "ddl", "advisory"):
            return set()
        return set(self.objects) if self.is_compound else {self.target}

    @cached_property
    def is_compound(self):
        return ";" in self.sql

    @cached_property
    def replaces(self):
        """Whether it leaves a table or column that older snapshots cannot read, on either server."""
        return self.has(r"RENAME|DROP (TABLE|COLUMN)| TYPE |TRUNCATE|PRIMARY KEY")

    def claims_one_key(self, has_primary_key):
        """Whether it competes for only one row or key, and so holds nothing of interest while it waits."""
        if row := re.search(r"VALUES \((\d+), (\w+), \w+\)(?!,)", self.sql):
            return int(row[1]) >= FIRST_FRESH_ID or row[2] == "NULL"
        return has_primary_key and self.has(r"^(UPDATE \w+ SET v = [^()]*|DELETE FROM \w+) WHERE id = \d+($| RET)")
