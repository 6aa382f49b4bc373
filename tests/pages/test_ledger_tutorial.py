"""The ledger tutorial runs as printed, in one shell; only its ports are replaced."""

import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from comitia.system.ports import free_ports

DOCS = Path(__file__).parents[2] / "docs"
NEXT_BLOCK = "@next-block@"


def blocks(page):
    return re.findall(r"```(\w+)\n(.*?)```", (DOCS / page).read_text(), re.S)


def with_free_ports(script):
    """Replace both `7101` and `$((7100 + n))`, and the default of `--node`."""
    script = f"export COMITIA_NODES=127.0.0.1:7201\n{script}"
    ports = dict(zip((*range(7101, 7105), *range(7201, 7205)), free_ports(8), strict=True))
    script = re.sub(r":(7[12]0\d)\b", lambda found: f":{ports[int(found[1])]}", script)
    script = re.sub(r"\$\(\((7[12]00 \+ n)\)\)", r"${ports[\1]}", script)
    return "".join(f"ports[{printed}]={free}\n" for printed, free in ports.items()) + script


def run_shell(script, directory):
    output = directory / "output"
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    with output.open("w") as file:
        shell = subprocess.Popen(
            ["bash", "-ec", script],
            cwd=directory,
            env={**os.environ, "PATH": path},
            stdout=file,
            stderr=file,
            start_new_session=True,
        )
    try:
        assert shell.wait(540) == 0
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        shell.wait()
        print(output.read_text())
    return output.read_text()


def test_the_chinese_page_has_the_same_commands_and_output():
    assert blocks("tutorial-ledger.zh.md") == blocks("tutorial-ledger.md")


@pytest.mark.campaign
@pytest.mark.timeout(600)
def test_four_organisations_keep_a_ledger_name_a_liar_and_verify_a_backup(tmp_path):
    commands, expected = [], {}
    for language, text in blocks("tutorial-ledger.md"):
        if language == "python":
            (tmp_path / text.splitlines()[0].removeprefix("# ")).write_text(text)
        elif language == "sh":
            commands.append(text)
        else:
            expected[len(commands) - 1] = text
    script = with_free_ports(f"echo {NEXT_BLOCK}\n".join(commands))
    output = run_shell(script, tmp_path)
    for index, text in expected.items():
        pattern = ".*".join(map(re.escape, re.split(r" ?\.\.\. ?", text)))
        assert re.search(pattern, output.split(NEXT_BLOCK)[index]), text
    assert len(set(re.findall(r"members.pem  fingerprint (\w+)", output))) == 1
    assert set(re.findall(r"(n\d) +FAULTY", output)) == {"n4"}
    private = [file for file in tmp_path.rglob("*.pem") if "PRIVATE" in file.read_text()]
    assert len(private) == 8, "each private key exists once"
