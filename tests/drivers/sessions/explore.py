"""Runs the model test of concurrent sessions on a cluster and a PostgreSQL of its own."""

import argparse
import os
import secrets
import signal
import sys
from pathlib import Path
from tempfile import TemporaryDirectory


def seeds(text):
    bounds = [part.split("..") for part in text.split(",")]
    return [seed for bound in bounds for seed in range(int(bound[0]), int(bound[-1]) + 1)]


def arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("program", type=Path)
    add("--seeds", type=seeds, default=[], help="interleavings to compare with PostgreSQL, such as 1..5000 or 7,12")
    add("--timelines", type=seeds, default=[], metavar="SEEDS", help="scripts with splits, kills and restores")
    add("--replay", type=Path, nargs="+", default=[], metavar="FILE", help="scripts that failures have printed")
    add("--jobs", type=int, default=8, help="how many scripts run at once")
    add("--base-port", default=os.environ.get("DRIVERS_BASE_PORT", "17080"), help="uses this plus 400 to 430")
    add("--replication", type=int, default=3, help="1 takes less CPU time")
    add("--no-shrink", action="store_true")
    parsed = parser.parse_args()
    if not (parsed.seeds or parsed.timelines or parsed.replay):
        parser.error("give --seeds, --timelines or --replay")
    return parsed


def main():
    options = arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # The shared modules read these variables when they are imported.
    os.environ.update(DRIVERS_PROGRAM=str(options.program.resolve()), DRIVERS_BASE_PORT=options.base_port)
    os.environ.update(DRIVERS_TOKEN=secrets.token_hex(16))
    sys.path.append(str(Path(__file__).resolve().parent.parent))
    from campaign import Campaign
    from shrinking import without_comments
    from testbed import Testbed, fast_postgres

    with (
        TemporaryDirectory() as folder,
        Testbed(Path(folder), options.replication) as testbed,
        fast_postgres(Path(folder)) as postgres,
    ):
        campaign = Campaign(testbed, postgres, options.jobs, shrink_seconds=0 if options.no_shrink else 120)
        for file in options.replay:
            campaign.replay(str(file), without_comments(file.read_text().splitlines()))
        campaign.interleavings(options.seeds)
        campaign.timelines(options.timelines)
    print(f"-- {len(campaign.failed)} failed", *campaign.failed, sep=", ")
    return bool(campaign.failed)


if __name__ == "__main__":
    sys.exit(main())
