"""What the programs of this folder share: their options for the servers, and the start of those."""

import argparse
import os
import secrets
import signal
import sys
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory


def server_options(description, eager="none"):
    parser = argparse.ArgumentParser(description=description)
    add = parser.add_argument
    add("program", type=Path)
    add("--jobs", type=int, default=8, help="how many scripts run at once")
    add("--base-port", default=os.environ.get("DRIVERS_BASE_PORT", "17080"), help="uses this plus 400 to 430")
    add("--workers", type=int, default=3, help="1 takes less CPU time")
    add("--eager", choices=["none", "some", "all"], default=eager, help="which processes treat tiny tables as large")
    return parser


@contextmanager
def launch(options):
    """Yields a cluster and a PostgreSQL. Modules that use them can be imported only from then on."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # The shared modules read these variables when they are imported.
    os.environ.update(DRIVERS_PROGRAM=str(options.program.resolve()), DRIVERS_BASE_PORT=options.base_port)
    os.environ.update(DRIVERS_TOKEN=secrets.token_hex(16))
    sys.path.append(str(Path(__file__).resolve().parent.parent))
    from testbed import Testbed, fast_postgres

    with (
        TemporaryDirectory() as folder,
        Testbed(Path(folder), options.workers, options.eager) as testbed,
        fast_postgres(Path(folder)) as postgres,
    ):
        yield testbed, postgres
