"""The project's parsers answer any bytes with a result or with their own error."""

import subprocess
import sys
from random import Random

import fuzzer
import pytest
from campaign_seeds import SCALE, campaign_seeds
from fuzz_target import TARGETS

TOTAL_CPU_S = 300 * SCALE


@pytest.mark.slow
@pytest.mark.parametrize("name", TARGETS)
def test_a_target_takes_its_first_inputs(name, tmp_path):
    run, inputs = TARGETS[name].prepare(Random(1), tmp_path)
    assert inputs
    for data in [b"", *inputs]:
        run(data)


@pytest.mark.campaign
@pytest.mark.parametrize("name", TARGETS)
def test_a_guided_search_finds_no_failure(name):
    pytest.importorskip("atheris")
    arguments = name, str(TOTAL_CPU_S / len(TARGETS)), str(campaign_seeds(1)[0])
    done = subprocess.run(
        [sys.executable, fuzzer.__file__, *arguments], capture_output=True, errors="replace"
    )
    assert done.returncode == 0, done.stdout + done.stderr[-2000:]
    assert done.stdout.endswith(" inputs, 0 kinds of failures\n")
