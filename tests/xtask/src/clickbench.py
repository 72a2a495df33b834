"""Writes ClickBench's queries and a generated table into a folder: python clickbench.py CLONE ROWS FOLDER.

The columns and queries come from a clone of ClickBench. The values are skewed like those of a web log, and have what the
queries search for.
"""

import pathlib
import sys

import duckdb

clone, rows, folder = pathlib.Path(sys.argv[1]), int(sys.argv[2]), pathlib.Path(sys.argv[3])


def uniform(name: str, values: int, of: str = "i") -> str:
    """A number below `values`, which depends on the name and on the expression `of`."""
    return f"(hash(hash({of}) // 2 + hash('{name}') // 2) % {values})::BIGINT"


def skewed(name: str, values: int, of: str = "i") -> str:
    """Like `uniform`, but the frequency of a number is inversely proportional to it."""
    return f"(pow({values}, {uniform(name, 10**9, of)} / 1e9) - 1)::BIGINT"


def rarely(name: str, percent: float, value: str, usual: str) -> str:
    return f"if({uniform(name + '?', 10**6)} < {percent * 10**4}, {value}, {usual})"


def address(page: str) -> str:
    host = f"if({page} % 5003 = 5002, 'google.example', 'site-' || {skewed('host', 5000, page)} || '.example')"
    return f"'http://' || {host} || '/catalog/' || md5({page}::VARCHAR) || '?page=' || {page}"


DRAWN = {
    "visitor": uniform("visitor", max(rows // 6, 1)),
    "page": skewed("page", rows),
    "referring": skewed("referring", rows),
    "phrase": skewed("phrase", rows),
    "moment": f"TIMESTAMP '2013-07-01' + to_seconds((i * 31 * 86400 // {rows})::BIGINT)",
}
VALUES = {
    "WatchID": uniform("watch", 2**62),
    "UserID": f"if(visitor = 0, 435090932899640449, {uniform('user', 2**62, 'visitor')})",
    "ClientIP": uniform("address", 2**31, "visitor // 2") + " // 2 + 4",
    "RegionID": skewed("region", 9000, "visitor"),
    "CounterID": rarely("counter", 1, "62", "100 + " + skewed("counter", 6500)),
    "EventTime": "moment",
    "EventDate": "moment",
    "URL": address("page"),
    "URLHash": f"if(page = 9, 2868770270353813622, {uniform('url', 2**62, 'page')})",
    "Title": "if(page % 1009 = 1008, 'Google ', 'Offer ') || md5(page::VARCHAR) || ' - reviews and prices'",
    "Referer": rarely("referer", 80, address("referring"), "''"),
    "RefererHash": f"if(referring = 1, 3594120000172545465, {uniform('referer', 2**62, 'referring')})",
    "SearchPhrase": rarely("phrase", 13, "'how to ' || md5(phrase::VARCHAR)", "''"),
    "SearchEngineID": rarely("phrase", 13, "1 + " + skewed("engine", 90), "0"),
    "AdvEngineID": rarely("advertiser", 0.6, "1 + " + skewed("advertiser", 60), "0"),
    "MobilePhoneModel": rarely("phone", 5, "'model ' || " + skewed("model", 160, "visitor"), "''"),
    "MobilePhone": rarely("phone", 5, "1 + " + skewed("phone", 40, "visitor"), "0"),
    "TraficSourceID": skewed("source", 10) + " - 1",
    "ResolutionWidth": "1024 + 8 * " + skewed("screen", 200, "visitor"),
    "WindowClientWidth": "600 + " + skewed("width", 1400, "visitor"),
    "WindowClientHeight": "400 + " + skewed("height", 800, "visitor"),
    "DontCountHits": rarely("uncounted", 8, "1", "0"),
}


def value(name: str, kind: str) -> str:
    if name in VALUES:
        return VALUES[name]
    if name.startswith("Is"):
        return rarely(name, 8, "1", "0")
    if kind == "VARCHAR":
        return rarely(name, 10, f"'text ' || {skewed(name, 1000)}", "''")
    return "moment" if kind == "TIMESTAMP" else skewed(name, 100 if kind == "SMALLINT" else 10_000, "visitor")


def write_queries(system: str, to: pathlib.Path) -> None:
    for number, query in enumerate((clone / system / "queries.sql").read_text().splitlines()):
        (to / f"q{number:02}.sql").write_text(query)


unfinished = folder.with_name(folder.name + ".unfinished")
own = unfinished / "for-clickhouse"
own.mkdir(parents=True, exist_ok=True)
write_queries("duckdb", unfinished)
write_queries("clickhouse", own)
(own / "hits.create").write_text((clone / "clickhouse/create.sql").read_text())
with duckdb.connect() as database:
    database.execute((clone / "duckdb/create.sql").read_text())
    columns = database.execute("SELECT column_name, column_type FROM (DESCRIBE hits)").fetchall()
    items = ", ".join(f"CAST({value(name, kind)} AS {kind}) AS {name}" for name, kind in columns)
    drawn = ", ".join(f"{expression} AS {name}" for name, expression in DRAWN.items())
    query = f"SELECT {items} FROM (SELECT i, {drawn} FROM range({rows}) r(i))"
    database.execute(f"COPY ({query}) TO '{unfinished / 'hits.parquet'}' (FORMAT parquet)")
unfinished.rename(folder)
