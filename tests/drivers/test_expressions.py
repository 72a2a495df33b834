"""With `postgres_semantics`, a generated expression has PostgreSQL's value, or is an error.

docs/reference/postgres-dialect.md lists the exceptions. Allowed for here are the last digits of fractions, and
arguments that only PostgreSQL refuses. The generator leaves the others out.
"""

import json
import math
import os
from collections import defaultdict

import psycopg
import pytest

from expressions import Generator, table

AT_ONCE = 20
# The oids of numeric, float4 and float8, and of json and jsonb.
FRACTIONS, DOCUMENTS = {1700, 700, 701}, {114, 3802}
PRODUCT = "<interval> * <numeric value>"


def evaluate(connection, expressions):
    """For each, its type's oid and its text, or its error."""
    if not expressions:
        return []
    try:
        result = connection.execute(f"SELECT {', '.join(expressions)} FROM operands", prepare=False).pgresult
    except psycopg.DatabaseError as error:
        assert not connection.closed and error.sqlstate != "XX000", expressions
        if len(expressions) == 1:
            return [error]
        half = len(expressions) // 2
        return evaluate(connection, expressions[:half]) + evaluate(connection, expressions[half:])
    assert result.ntuples == 1, expressions
    return [(result.ftype(column), result.get_value(0, column)) for column in range(len(expressions))]


def are_equal(form, oid, expected, seen):
    if expected is None or seen is None:
        return expected is seen
    if oid in FRACTIONS:
        return math.isclose(float(expected), float(seen), rel_tol=1e-12, abs_tol=1e-15)
    if form == PRODUCT and b":" in expected and b":" in seen:
        theirs, ours = expected.rsplit(b":", 1), seen.rsplit(b":", 1)
        return theirs[0] == ours[0] and math.isclose(float(theirs[1]), float(ours[1]), abs_tol=1e-3)
    return expected == seen or oid in DOCUMENTS and repr(json.loads(expected)) == repr(json.loads(seen))


def shortest(by_form):
    examples = sorted((min(found, key=len), len(found)) for found in by_form.values())
    return "\n".join(f"{count} like {example:.300}" for example, count in sorted(examples, key=lambda it: len(it[0])))


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("count", [3_000, pytest.param(100_000, marks=pytest.mark.full)])
def test_expressions(reference, server, count):
    generator, compared = Generator(int(os.environ.get("DRIVERS_SEED", count))), 0
    differences, errors = defaultdict(list), defaultdict(list)
    with (
        psycopg.connect(reference.url(), autocommit=True) as theirs,
        psycopg.connect(server.url(), autocommit=True) as ours,
    ):
        ours.execute("SET postgres_semantics = on")
        for connection in theirs, ours:
            connection.execute(f"DROP TABLE IF EXISTS operands; {table('operands')}")
        while compared < count:
            cases = [generator.next() for _ in range(AT_ONCE)]
            cases = [(*case, *evaluate(theirs, [case[1]])) for case in cases]
            cases = [case for case in cases if isinstance(case[2], tuple)]
            compared += len(cases)
            for (form, sql, (oid, expected)), seen in zip(
                cases, evaluate(ours, [case[1] for case in cases]), strict=True
            ):
                if isinstance(seen, Exception):
                    errors[form].append(f"{sql}: {seen.diag.message_primary.splitlines()[0]}")
                elif not are_equal(form, oid, expected, seen[1]):
                    differences[form].append(f"{sql} is {seen[1]}, not {expected}")
        ours.execute("DROP TABLE operands")
    refused = sum(map(len, errors.values()))
    print(f"{compared} expressions, {refused} errors\n{shortest(errors)}")
    assert len(differences) == 0, shortest(differences)
    assert refused < compared / 50
