"""The two forms of a line in a node's log."""

import json
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import PurePosixPath

import pytest

from comitia.system.logging import json_line, text_line

FACTS = {"node": 1, "http": "127.0.0.1:80", "reason": "two\nlines", "file": PurePosixPath("a")}


def test_a_line_of_text_sorts_its_facts_and_quotes_those_that_need_it():
    time, _, rest = text_line("info", "serving", FACTS).partition(" ")
    assert datetime.fromisoformat(time).tzinfo == UTC
    assert rest == (
        "[info     ] serving                        "
        "file=PurePosixPath('a') http=127.0.0.1:80 node=1 reason='two\\nlines'\n"
    )
    assert text_line("error", "stopped", {}).endswith("Z [error    ] stopped\n")


def test_a_line_of_json_takes_any_value():
    (line,) = json_line("warning", "slow", FACTS).splitlines()
    fields = json.loads(line)
    assert datetime.fromisoformat(fields.pop("timestamp")).tzinfo == UTC
    assert fields == {**FACTS, "file": "PurePosixPath('a')", "event": "slow", "level": "warning"}


@pytest.mark.heavy
def test_a_library_logs_through_logging_and_leaves_standard_output_to_the_program():
    program = (
        "from comitia.system.logging import Logger\n"
        "log = Logger('comitia'); log.info('linked'); log.warning('refused', node=2)"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert (done.stdout, done.stderr) == ("", "refused: node=2\n")
