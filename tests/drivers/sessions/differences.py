"""Where Raftduck may differ from PostgreSQL. The oracle emulates a difference, or drops the steps that show it."""

from enum import Enum


class Allowed(Enum):
    QUERIES = "queries never wait, and hold no lock"
    WHOLE_TABLES = "FOR UPDATE, FOR SHARE and every LOCK mode but ACCESS SHARE lock the whole table"
    INDEXES = "in a transaction, CREATE INDEX locks the table as other DDL does, also against another CREATE INDEX"
    VACUUM = "VACUUM waits for no lock"
    STORED_CHANGES = "a transaction holds a table or row only once it has stored a change there"
    ONLINE_DDL = "DDL outside of a transaction waits for lockers, but mostly not for writers"
    VICTIM = "the youngest transaction is a deadlock's victim"
    RUNS_AGAIN = "at READ COMMITTED, a statement may run again as a whole after a conflict"
    HELD_ROWS = "which rows a waiting statement holds is unspecified"
    NAMES = "views, types, functions, and a policy's other tables, are found by name"
    REPLACED = "REPEATABLE READ gives 40001 for a table or column that was replaced since the snapshot"
    REWRITTEN = "AT a time before the table was replaced or rewritten gives 72000"
    HIDDEN_ROWS = "an upsert fails for a row that policies hide, even if its WHERE would leave that alone"
    ORDER = "order of arrival holds for each row, table or lock, not between them"


class Undefined(Enum):
    """Further reasons to drop a step."""

    INVALID = "the statement does not apply"
    RACE = "PostgreSQL's own result depends on timing, or on the order of its checks"


def emulate(step, in_transaction):
    """The SQL with which PostgreSQL locks as Raftduck does, and a statement to run after it."""
    if step.kind == "query" and in_transaction:  # Allowed.QUERIES
        return f"SAVEPOINT query; {step.sql}", "ROLLBACK TO query; RELEASE query"
    if step.kind == "lock" and step.has("^SELECT"):  # Allowed.WHOLE_TABLES
        return f"LOCK TABLE {step.target} IN EXCLUSIVE MODE; {step.sql}", None
    if step.has("^CREATE INDEX") and in_transaction:  # Allowed.INDEXES
        return f"LOCK TABLE {step.target} IN EXCLUSIVE MODE; {step.sql}", None
    if step.kind == "vacuum":  # Allowed.VACUUM
        return "DO 'BEGIN END'", None
    return step.sql, None
