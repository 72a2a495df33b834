"""Runs the model test of concurrent sessions on a cluster and a PostgreSQL of its own."""

import sys
from pathlib import Path

from launch import launch, server_options


def seeds(text):
    bounds = [part.split("..") for part in text.split(",")]
    return [seed for bound in bounds for seed in range(int(bound[0]), int(bound[-1]) + 1)]


def arguments():
    parser = server_options(__doc__, eager="some")
    add = parser.add_argument
    add("--seeds", type=seeds, default=[], help="interleavings to compare with PostgreSQL, such as 1..5000 or 7,12")
    add("--timelines", type=seeds, default=[], metavar="SEEDS", help="scripts with splits, kills and restores")
    add("--replay", type=Path, nargs="+", default=[], metavar="FILE", help="scripts that failures have printed")
    add("--no-shrink", action="store_true")
    parsed = parser.parse_args()
    if not (parsed.seeds or parsed.timelines or parsed.replay):
        parser.error("give --seeds, --timelines or --replay")
    return parsed


def main():
    options = arguments()
    with launch(options) as (testbed, postgres):
        from campaign import Campaign
        from shrinking import without_comments

        campaign = Campaign(testbed, postgres, options.jobs, shrink_seconds=0 if options.no_shrink else 120)
        for file in options.replay:
            campaign.replay(str(file), without_comments(file.read_text().splitlines()))
        campaign.interleavings(options.seeds)
        campaign.timelines(options.timelines)
    print(f"-- {len(campaign.failed)} failed", *campaign.failed, sep=", ")
    return bool(campaign.failed)


if __name__ == "__main__":
    sys.exit(main())
