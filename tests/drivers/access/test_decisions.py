"""Random grants and policies, and statements under them, have the same outcomes as in PostgreSQL."""

import os
import random
from collections import Counter

import psycopg
import pytest

SEEDS = range(int(os.environ.get("DRIVERS_SEEDS", "3")))
ROLES = ["ann", "bob", "eve", "team", "all_teams"]
# `{s}` is the schema, and begins the name of each role.
SCHEMA = """CREATE SCHEMA {s}; GRANT ALL ON SCHEMA {s} TO PUBLIC;
    CREATE TABLE {s}.a (id int PRIMARY KEY, n int, who text); CREATE TABLE {s}.b (id int PRIMARY KEY, n int, who text);
    INSERT INTO {s}.a SELECT i, i % 5, '{s}' || (ARRAY['ann', 'bob', 'eve'])[i % 3 + 1] FROM generate_series(1, 9) g(i);
    INSERT INTO {s}.b SELECT * FROM {s}.a;
    CREATE VIEW {s}.definer AS SELECT * FROM {s}.a;
    CREATE VIEW {s}.invoker WITH (security_invoker = true) AS SELECT * FROM {s}.b;
    ALTER TABLE {s}.b OWNER TO {s}eve; ALTER VIEW {s}.definer OWNER TO {s}bob"""
CONDITIONS = ["true", "n < 3", "n <> 1", "id % 2 = 0", "who = current_user", "nullif(n, 2) < 9", "id < 7 OR n = 4"]
STATEMENTS = [
    "SELECT * FROM {relation}",
    "SELECT {column} FROM {relation} WHERE id > {n}",
    "SELECT count(*) FROM {relation}",
    "SELECT x.n, count(y.id) FROM {relation} x LEFT JOIN {table} y ON x.n = y.id GROUP BY 1",
    "SELECT id FROM {table} WHERE id IN (SELECT n FROM {relation})",
    "INSERT INTO {table} VALUES (2{n}, {n}, '{role}')",
    "INSERT INTO {table} (id, n) VALUES (2{n}, {n}) RETURNING {column}",
    "INSERT INTO {table} (id, n) SELECT id + 20, {n} FROM {relation}",
    "INSERT INTO {table} VALUES ({id}, {n}, current_user) ON CONFLICT (id) DO UPDATE SET n = {n}",
    "INSERT INTO {table} VALUES ({id}, {n}, current_user) ON CONFLICT DO NOTHING",
    "UPDATE {table} SET n = {n}",
    "UPDATE {table} SET n = n + 1 WHERE id = {id}",
    "UPDATE {table} SET who = '{role}' RETURNING {column}",
    "UPDATE {table} x SET n = {n} FROM {relation} y WHERE x.id = y.id",
    "DELETE FROM {table}",
    "DELETE FROM {table} WHERE n = {n} RETURNING {column}",
    "MERGE INTO {table} USING (SELECT {id} AS k) s ON id = k WHEN MATCHED THEN UPDATE SET n = {n}",
    """MERGE INTO {table} USING (SELECT {id} AS k) s ON id = k WHEN MATCHED THEN DELETE
        WHEN NOT MATCHED THEN INSERT VALUES (k + 20, {n}, current_user)""",
    "TRUNCATE {table}",
]
PRIVILEGES = """SELECT has_table_privilege('{role}', '{relation}', 'UPDATE'),
    has_schema_privilege('{role}', '{s}', 'USAGE'),
    has_column_privilege('{role}', '{relation}', '{column}', 'SELECT'), pg_has_role('{role}', '{s}team', 'USAGE')"""


class Generator(random.Random):
    def __init__(self, seed):
        super().__init__(seed)
        self.schema = f"s{seed}_"

    def fill(self, template, **given):
        s, pick = self.schema, self.choice
        names = {"table": pick("ab"), "relation": pick([*"abab", "definer", "invoker"])}
        values = {"column": pick(["id", "n", "who"]), "n": self.randrange(5), "id": self.randrange(1, 12)}
        values |= {"s": s, "role": s + pick(ROLES)} | {kind: f"{s}.{name}" for kind, name in names.items()}
        return template.format(**values | given)

    def change(self):
        pick = self.choice
        # An owner cannot revoke from themselves here.
        grantee, loser = pick(["{role}"] * 5 + ["PUBLIC"]), pick(["{s}ann", "{s}team", "{s}all_teams", "PUBLIC"])
        privilege = pick(["ALL", "SELECT", "SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE"])
        privilege += pick(["", " ({column})"]) if privilege not in ("DELETE", "TRUNCATE") else ""
        member, role = ("{s}" + ROLES[place] for place in sorted(self.sample(range(len(ROLES)), 2)))
        weights = {
            f"GRANT {privilege} ON {{relation}} TO {grantee}": 12,
            f"REVOKE {privilege} ON {{relation}} FROM {loser}": 4,
            f"GRANT {role} TO {member} WITH INHERIT {pick(['TRUE', 'TRUE', 'FALSE'])}": 2,
            f"REVOKE {role} FROM {member}": 2,
            f"GRANT USAGE ON SCHEMA {{s}} TO {grantee}": 2,
            f"REVOKE USAGE ON SCHEMA {{s}} FROM {loser}": 0.5,
            f"ALTER ROLE {{role}} {pick(['', 'NO', 'NO', 'NO'])}BYPASSRLS": 1,
            f"ALTER TABLE {{table}} {pick(['ENABLE'] * 5 + ['DISABLE', 'FORCE', 'NO FORCE'])} ROW LEVEL SECURITY": 4,
            self.policy(pick([grantee, "PUBLIC"])): 8,
            "DROP POLICY IF EXISTS p{id} ON {table}": 3,
        }
        return self.fill(self.choices(list(weights), weights.values())[0])

    def policy(self, grantee):
        pick = self.choice
        table, command = pick("ab"), pick(["ALL", "ALL", "SELECT", "INSERT", "UPDATE", "DELETE"])
        conditions = CONDITIONS + (["id IN (SELECT n FROM {s}.b)"] if table == "a" else [])
        using, check = f"USING ({pick(conditions)})", f"WITH CHECK ({pick(conditions)})"
        clauses = {"SELECT": using, "DELETE": using, "INSERT": check}.get(command, pick([using, f"{using} {check}"]))
        kind = pick(["PERMISSIVE"] * 4 + ["RESTRICTIVE"])
        return f"CREATE POLICY p{{id}} ON {{s}}.{table} AS {kind} FOR {command} TO {grantee} {clauses}"


def outcome(connection, sql):
    """The rows or their number, or the SQLSTATE."""
    try:
        cursor = connection.execute(sql)
    except psycopg.Error as error:
        print(f"  {connection.info.port}: {error}")
        return error.sqlstate
    return sorted(cursor.fetchall(), key=repr) if cursor.description else cursor.rowcount


def outcome_as(connection, role, sql):
    with connection.transaction(force_rollback=True):
        connection.execute(f"SET LOCAL ROLE {role}")
        return outcome(connection, sql)


@pytest.mark.parametrize("seed", SEEDS)
def test_decisions(cluster, reference, seed):
    generator, kinds = Generator(seed), Counter()
    with cluster.connect() as ours, psycopg.connect(reference.url(), autocommit=True) as theirs:
        for connection in ours, theirs:
            connection.execute(generator.fill("".join(f"CREATE ROLE {{s}}{role};" for role in ROLES) + SCHEMA))
        for _ in range(20):
            for change in [*(generator.change() for _ in range(4)), generator.fill(PRIVILEGES)]:
                print(change)
                assert outcome(ours, change) == outcome(theirs, change), change
            for template in STATEMENTS:
                role, sql = generator.fill("{role}"), generator.fill(template)
                expected = outcome_as(theirs, role, sql)
                assert outcome_as(ours, role, sql) == expected, (role, sql)
                kinds["refused" if expected == "42501" else "rows" if expected else "none"] += 1
    assert min(kinds["refused"], kinds["rows"]) > 40, kinds
