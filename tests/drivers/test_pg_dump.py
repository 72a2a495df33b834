"""A schema goes from PostgreSQL to Raftduck and back with pg_dump, and keeps its rows, keys, defaults and sequences."""

import psycopg
import pytest

from program_clients import output, run_psql
from reference import PROGRAMS

SCHEMA = r"""
CREATE SCHEMA moved; SET search_path = moved;
CREATE SEQUENCE ticket START 100 INCREMENT 5;
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TABLE team (id serial PRIMARY KEY, name varchar(20) NOT NULL UNIQUE DEFAULT 'new', at timestamptz DEFAULT now());
CREATE TABLE "Player" (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, team int REFERENCES team, ticket int DEFAULT nextval('ticket'),
    fee numeric(8,2) DEFAULT 1.5 CHECK (fee > 0), facts jsonb DEFAULT '{}', tags text[] DEFAULT '{a}',
    photo bytea DEFAULT '\x0102', mood mood DEFAULT 'sad', nick text CHECK (nick LIKE 'a%' AND nick ~ 'b'),
    side varchar(5) CHECK (side IN ('left', 'right')), twice int GENERATED ALWAYS AS (2 * team) STORED
);
CREATE INDEX ON "Player" (team DESC);
CREATE UNIQUE INDEX ON team (lower(name));
CREATE VIEW paying AS SELECT name, fee FROM team JOIN "Player" ON team = team.id WHERE name LIKE 'a%';
CREATE VIEW fees AS SELECT sum(fee) FROM paying;
COMMENT ON TABLE team IS 'it''s a team';
INSERT INTO team (name) VALUES ('a'), (E'tab\t\\');
INSERT INTO "Player" (team, facts, tags, photo, mood) VALUES (1, '{"a": [1]}', '{x,"y z"}', '\x00ff', 'glad');
"""
ROWS = 'TABLE moved.team ORDER BY id; TABLE moved."Player" ORDER BY id; TABLE moved.fees;'
VIOLATIONS = ["team (id) VALUES (1)", "team (name) VALUES ('A')", '"Player" (fee) VALUES (0)']


def move(source, target, archive):
    rows = run_psql(source, ROWS)
    options = ["--format=custom", f"--file={archive}"] if archive else []
    script = output([PROGRAMS / "pg_dump", "--schema=moved", *options], source.environment())
    run_psql(source, "DROP SCHEMA moved CASCADE")
    if archive:
        output([PROGRAMS / "pg_restore", "--single-transaction", "--dbname=raftduck", archive], target.environment())
    else:
        run_psql(target, script)
    assert run_psql(target, ROWS) == rows
    with psycopg.connect(target.url(), autocommit=True) as connection:
        for violation in VIOLATIONS:
            with pytest.raises(psycopg.IntegrityError):
                connection.execute(f"INSERT INTO moved.{violation}")
    return run_psql(target, 'INSERT INTO moved."Player" DEFAULT VALUES RETURNING id, ticket, fee, facts')


@pytest.mark.parametrize("archive", [None, "archive"])
def test_there_and_back(reference, either, tmp_path, archive):
    run_psql(reference, SCHEMA)
    try:
        assert move(reference, either, archive and tmp_path / archive) == "3|110|1.50|{}"
        assert move(either, reference, archive and tmp_path / archive) == "5|120|1.50|{}"
        assert run_psql(reference, "SELECT pg_get_serial_sequence('moved.team', 'id')") == "moved.team_id_seq"
    finally:
        for server in reference, either:
            run_psql(server, "DROP SCHEMA IF EXISTS moved CASCADE")


def test_a_whole_database_is_dumped_with_public_for_main(server):
    run_psql(server, "CREATE TABLE dumped (id serial)")
    script = output([PROGRAMS / "pg_dump", "--schema-only"], server.environment())
    run_psql(server, "DROP TABLE dumped")
    assert "public.dumped ALTER COLUMN id SET DEFAULT nextval('public.dumped_id_seq'::regclass)" in script
