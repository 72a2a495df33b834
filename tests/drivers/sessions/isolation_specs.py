"""Runs PostgreSQL's isolation specs on a cluster and a PostgreSQL of its own, and compares their results."""

import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from launch import launch, server_options
from spec_files import Spec


def arguments():
    parser = server_options(__doc__)
    add = parser.add_argument
    add("specs", type=Path, nargs="+", help="the folder src/test/isolation/specs, or some of its files")
    add("--sample", type=int, default=8, help="the most permutations of a spec that lists none")
    add("--verbose", action="store_true", help="prints the verdict of each permutation")
    return parser.parse_args()


def summary(counts):
    return ", ".join(f"{count} {verdict}" for verdict, count in counts.most_common())


def main():
    options = arguments()
    specs = [Spec(file) for path in options.specs for file in (path.glob("*.spec") if path.is_dir() else [path])]
    specs.sort(key=lambda spec: (-len(spec.listed), spec.name))
    with launch(options) as (testbed, postgres), ThreadPoolExecutor(options.jobs) as pool:
        from spec_judge import UNSUPPORTED, WRONG, judge_spec

        def run(spec):
            counts = Counter()
            try:
                for permutation, verdict, details in judge_spec(testbed, postgres, spec, options.sample):
                    counts[verdict] += 1
                    if verdict == WRONG or options.verbose:
                        print(f"== {verdict}: {spec.name}: {' '.join(permutation)}\n{details}\n", end="")
            except AssertionError as error:
                counts[WRONG] += 1
                print(f"== {WRONG}: {spec.name} ends early\n{error}")
            print(f"-- {spec.name}: {summary(counts)}\n", end="", flush=True)
            return counts

        postgres.sql("GRANT SET ON PARAMETER deadlock_timeout TO write")
        total = sum(pool.map(run, specs), Counter())
    print(f"-- {total.total()} permutations of {len(specs)} specs: {summary(total)}")
    return bool(total[WRONG]) or total[UNSUPPORTED] == total.total()


if __name__ == "__main__":
    sys.exit(main())
