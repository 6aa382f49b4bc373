"""Fuzzes one target with coverage guidance.  It needs atheris.

    python tests/fuzz/fuzzer.py TARGET CPU_SECONDS SEED

It prints each kind of failure once, with its input, and then exits with 1.
"""

import gc
import os
import re
import shutil
import signal
import sys
import tempfile
import time
import traceback
from pathlib import Path
from random import Random
from types import FunctionType

sys.path.append(str(Path(__file__).parents[1] / "protocols"))

import fuzz_files  # noqa: F401
import fuzz_members  # noqa: F401
import fuzz_redis  # noqa: F401
import fuzz_requests  # noqa: F401
from fuzz_target import TARGETS

HANG_S = 60
"""An input that takes this much CPU time counts as one that never ends."""
BOUNDARIES = [
    sign * (2**bits - less) for bits in (31, 32, 53, 63, 64) for less in (0, 1) for sign in (1, -1)
]
EXTREMES = [
    *(b"%d" % each for each in BOUNDARIES),
    b"0",
    b"-1",
    b"nan",
    b"inf",
    b"1e308",
    b"9" * 4400,
]
NESTINGS = [each * 2000 for each in (b"[", b"(", b'{"a":', b"\x91")]


class Hang(BaseException):
    """No handler of the product may catch this."""


def hang(*_):
    raise Hang


class Search:
    """Runs the inputs of libFuzzer, and ends the process after `seconds` of CPU time."""

    def __init__(self, run, seconds, folder):
        self.run, self.folder = run, folder
        self.end_s = time.process_time() + seconds
        self.inputs, self.failures = 0, set()

    def attempt(self, data):
        self.inputs += 1
        signal.setitimer(signal.ITIMER_PROF, HANG_S)
        try:
            self.run(data)
        except (Exception, Hang) as error:  # noqa: BLE001
            self.report(error, data)
        if time.process_time() > self.end_s:
            print(f"{self.inputs} inputs, {len(self.failures)} kinds of failures", flush=True)
            shutil.rmtree(self.folder)
            os._exit(bool(self.failures))  # libFuzzer never returns

    def report(self, error, data):
        frames = traceback.extract_tb(error.__traceback__)
        place = frames[1 if isinstance(error, RecursionError) else -1]
        if (kind := (type(error), place.filename, place.lineno)) not in self.failures:
            self.failures.add(kind)
            print(
                *traceback.format_exception(error, limit=-4), f"input: {data!r}", sep="", flush=True
            )


def main(name, seconds, seed):
    import atheris

    def mutate(data, longest, choice):
        """Sometimes replace a number by an extreme, which small mutations would never reach."""
        if choice % 8 == 0 and (numbers := [*re.finditer(rb"-?\d+", data)]):
            start, end = rng.choice(numbers).span()
            return (data[:start] + rng.choice(EXTREMES + NESTINGS) + data[end:])[:longest]
        return atheris.Mutate(data, min(longest, len(data) + 64))

    rng, folder, target = Random(seed), Path(tempfile.mkdtemp(prefix="comitia-")), TARGETS[name]
    run, inputs = target.prepare(rng, folder)
    (corpus := folder / "corpus").mkdir()
    for number, data in enumerate(inputs):
        (corpus / str(number)).write_bytes(data)
    for each in gc.get_objects():
        if type(each) is FunctionType and str(each.__module__).startswith(target.watched):
            atheris.instrument_func(each)
    gc.freeze()
    signal.signal(signal.SIGPROF, hang)
    flags = (
        "-max_len=12000",
        f"-seed={seed + 1}",
        "-rss_limit_mb=8000",
        f"-artifact_prefix={folder}/",
    )
    search = Search(run, seconds, folder)
    atheris.Setup([sys.argv[0], str(corpus), *flags], search.attempt, custom_mutator=mutate)
    atheris.Fuzz()


if __name__ == "__main__":
    main(sys.argv[1], float(sys.argv[2]), int(sys.argv[3]))
