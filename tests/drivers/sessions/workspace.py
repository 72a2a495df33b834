"""Sessions whose statements may wait, in a schema with users of its own."""

import itertools
import os
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from dataclasses import dataclass, field

import psycopg

from servers import SECRET, eventually

# The session of a user who owns nothing, and so is subject to grants and policies.
GUEST = "g"
# An admin's session for VACUUM.
JANITOR = "janitor"
# Seconds after which a statement counts as hung.
TIMEOUT = 120
# Seconds that a wait may take to be listed, or to end. Only faults use them up, so fewer find faults sooner.
PATIENCE = float(os.environ.get("SESSIONS_PATIENCE", "30"))
NUMBERS = itertools.count(1)


@dataclass(frozen=True)
class Outcome:
    error: str | None = None
    rows: tuple | None = None
    count: int | None = None
    message: str = field(default="", compare=False)

    @classmethod
    def of(cls, cursor):
        while cursor.nextset():
            pass
        is_write = (cursor.statusmessage or "").startswith(("INSERT", "UPDATE", "DELETE", "MERGE"))
        rows = tuple(sorted(cursor.fetchall(), key=repr)) if cursor.description else None
        # Functions that return void do so as NULL or as an empty text.
        if rows and cursor.description[0].name.startswith("pg_advisory") and rows[0][0] in (None, ""):
            rows = None
        return cls(rows=rows, count=cursor.rowcount if is_write else None)

    @property
    def text(self):
        if self.rows is not None:
            return ", ".join(f"({', '.join(map(str, row))})" for row in self.rows) or "no rows"
        return self.error or ("ok" if self.count is None else f"{self.count} changed")

    def __str__(self):
        return f"{self.text} {self.message}".strip()


class Session:
    def __init__(self, port, user, schema):
        login = {"host": "127.0.0.1", "port": port, "user": user, "password": SECRET, "dbname": "raftduck"}
        options = f"-c search_path={schema} -c statement_timeout=600000"
        self.connection = psycopg.connect(**login, options=options, autocommit=True, prepare_threshold=None)
        self.thread, self.latest = ThreadPoolExecutor(1), None

    def execute(self, sql, on_success=None, on_error=None):
        try:
            outcome = Outcome.of(self.connection.execute(sql))
        except psycopg.Error as error:
            outcome = Outcome(error=error.sqlstate or "disconnected", message=str(error).partition("\n")[0])
        follow_up = on_error if outcome.error else on_success
        if follow_up and (failed := self.execute(follow_up)).error:
            return Outcome(error=f"{follow_up}: {failed.error}", message=failed.message)
        return outcome

    def send(self, sql, **follow_ups):
        self.latest = self.thread.submit(self.execute, sql, **follow_ups)
        return self.latest

    def run(self, sql):
        assert ends(self.send(sql), TIMEOUT), f"{sql}: does not end"
        return self.latest.result()

    def rows(self, sql):
        outcome = self.run(sql)
        assert not outcome.error, f"{sql}: {outcome}"
        return outcome.rows

    def roll_back(self):
        deadline = time.monotonic() + TIMEOUT
        while self.latest and not self.latest.done():
            assert time.monotonic() < deadline, "a statement cannot be cancelled"
            with suppress(psycopg.Error):
                self.connection.cancel()
            ends(self.latest, 1)
        if self.connection.info.transaction_status != psycopg.pq.TransactionStatus.IDLE:
            self.execute("ROLLBACK")

    def close(self):
        self.roll_back()
        self.connection.close()
        self.thread.shutdown()


def ends(future, seconds):
    return bool(wait([future], seconds).done)


class Workspace(dict):
    """Sessions by name, which connect on first use: b, d and the guest to the second gateway, others to the first."""

    def __init__(self, server):
        self.server, self.number = server, next(NUMBERS)
        self.schema, self.owner, self.guest = (f"{name}_{self.number}" for name in ("schema", "owner", "guest"))
        server.sql(f"""BEGIN;
            CREATE USER {self.owner} PASSWORD '{SECRET}' IN ROLE write;
            CREATE USER {self.guest} PASSWORD '{SECRET}' IN ROLE monitor;
            CREATE SCHEMA {self.schema} AUTHORIZATION {self.owner};
            GRANT USAGE ON SCHEMA {self.schema} TO {self.guest};
            ALTER DEFAULT PRIVILEGES FOR ROLE {self.owner} IN SCHEMA {self.schema}
                GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES TO {self.guest};
            COMMIT""")

    def __missing__(self, name):
        users = {GUEST: self.guest, "guest's monitor": self.guest, "admin": "admin", JANITOR: "admin"}
        user = users.get(name, self.owner)
        self[name] = Session(self.server.ports[-1 if name in ("b", "d", GUEST) else 0], user, self.schema)
        return self[name]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.disconnect()
        self.server.sql(f"DROP SCHEMA {self.schema} CASCADE")

    def disconnect(self):
        # Holders first, in case a waiting statement cannot be cancelled.
        for session in sorted(self.values(), key=lambda it: bool(it.latest and not it.latest.done())):
            session.close()
        self.clear()

    def expand(self, sql):
        """Fills in the names that a schema does not separate: the guest's, and the space of advisory locks.

        Tables with `$moving` move their rows to files, if the server can do that.
        """
        sql = sql.replace("$moving", getattr(self.server, "moving", ""))
        return sql.replace("$guest", self.guest).replace("$space", str(self.number))

    def waiters(self, monitor):
        """How many waiting transactions a session sees: those of its user, or all for the admin."""
        return eventually(lambda: self[monitor].rows("SELECT count(waits_for) FROM raftduck.transactions"))[0][0]

    def start_waiting(self, send, monitor, others):
        """Calls `send`, and returns its future once it has ended or is listed as a waiter beside `others`."""
        deadline = time.monotonic() + PATIENCE
        # A wait that has just ended may still be listed.
        while self.waiters(monitor) > others and time.monotonic() < deadline:
            time.sleep(0.3)
        future, deadline = send(), time.monotonic() + PATIENCE
        ends(future, 0.35)
        while not ends(future, 0.3) and self.waiters(monitor) <= others and time.monotonic() < deadline:
            pass
        return future
