"""A failure with its script, and the search for a shorter one."""

import time


class Failure(Exception):
    def __init__(self, kind, step, expected, actual):
        super().__init__()
        # Shrinking keeps the kind, so that it does not drift to another fault.
        self.kind, self.script = kind, []
        self.report = [f"-- at        {step}", f"-- expected  {expected}", f"-- got       {actual}"]

    def __str__(self):
        return "\n".join(self.script + self.report)


def without_comments(lines):
    return [code for line in lines if (code := line.partition("--")[0].strip())]


def reductions(lines):
    """Sets of line numbers to leave out: all lines with the same first word, and then ever smaller ranges."""
    words = [line.split()[0] for line in lines]
    for word in dict.fromkeys(words):
        yield {number for number, other in enumerate(words) if other == word}
    for size in 4, 2, 1:
        for start in reversed(range(0, len(lines), size)):
            yield set(range(start, start + size))


def shrink(failure, run_script, seconds):
    deadline, tried = time.monotonic() + seconds, set()
    while True:
        lines, removed = without_comments(failure.script), set()
        for numbers in reductions(lines):
            script = tuple(line for number, line in enumerate(lines) if number not in removed | numbers)
            if script in tried or time.monotonic() > deadline:
                continue
            tried.add(script)
            shorter = run_script(script)
            if shorter and shorter.kind == failure.kind and len(shorter.script) < len(failure.script):
                failure, removed = shorter, removed | numbers
        if not removed:
            return failure
