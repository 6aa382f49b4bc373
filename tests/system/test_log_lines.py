"""The two forms of a line in a node's log."""

import json
from datetime import UTC, datetime
from pathlib import PurePosixPath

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
