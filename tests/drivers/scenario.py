"""What every client does, and what it has to see."""

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from pathlib import Path

HERE = Path(__file__).parent
# Where `run` installs the clients.
TOOLS = Path.home() / ".cache/raftduck/drivers"

COLUMNS = "id integer NOT NULL, name text, price numeric(12,2), seen timestamp"
FIRST_DAY = datetime.fromisoformat("2024-01-01")
ROWS = [(n, f"it's {n}", Decimal(n) + Decimal("0.25"), FIRST_DAY + timedelta(days=n)) for n in range(100)]
CSV = "".join(",".join(map(str, row)) + "\n" for row in ROWS)
MISSING = "SELECT * FROM no_such_table"
# Takes hours.
ENDLESS = (
    "SELECT count(*) FROM generate_series(1, 100000) a(i), generate_series(1, 100000) b(j), "
    "generate_series(1, 1000) c(k) WHERE (i + j + k) % 7 = 3"
)

# A client reports what it sees at each step.
Report = Iterator[tuple[str, object]]
EXPECTED = {
    "connect": "raftduck",  # current_database()
    "create": "0",  # the number of rows
    "load": "100",
    "list": "id,name,price,seen",  # of the table, which is in the list of tables
    "parameters": "7.25",  # the price where id = 7 and name = "it's 7"
    "error": "42P01 100",  # the SQLSTATE, and the number of rows afterwards
    "cancel": "57014 100",
}


@dataclass(frozen=True)
class Server:
    port: int
    token: str

    def url(self, scheme: str = "postgresql") -> str:
        return f"{scheme}://admin:{self.token}@127.0.0.1:{self.port}/raftduck"

    def environment(self) -> dict[str, str]:
        """The environment of a client that is a program of its own."""
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("PG")}
        login = {"PGUSER": "admin", "PGPASSWORD": self.token, "PGDATABASE": "raftduck"}
        return inherited | login | {"PGHOST": "127.0.0.1", "PGPORT": str(self.port)}


def list_columns(table: str) -> str:
    """For clients that have no call for it."""
    return (
        "SELECT string_agg(column_name, ',' ORDER BY ordinal_position) FROM information_schema.tables "
        f"JOIN information_schema.columns USING (table_schema, table_name) WHERE table_name = '{table}'"
    )


@contextmanager
def cancelling(cancel: Callable[[], object]) -> Iterator[None]:
    """Cancels until the block ends, since a request that arrives before its statement has no effect."""
    ended = threading.Event()

    def repeat() -> None:
        while not ended.wait(1):
            cancel()

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
