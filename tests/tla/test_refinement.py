"""`--refines`: a protocol's class against a specification, as people type it."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from comitia.cli import main
from comitia.protocols.paxos import PROTOCOL
from comitia.tla.refinement import path_of

PAXOS = path_of(PROTOCOL.specifications[0]).read_text()


def run(*words: object) -> tuple[int, str]:
    result = CliRunner().invoke(main, list(map(str, words)))
    return result.exit_code, result.output


@pytest.fixture
def changed(tmp_path: Path):
    """Write Paxos.tla with one part replaced, and return its path."""

    def written(old: str, new: str) -> Path:
        assert old in PAXOS
        path = tmp_path / "Mine.tla"
        path.write_text(PAXOS.replace("MODULE Paxos", "MODULE Mine").replace(old, new, 1))
        return path

    return written


@pytest.mark.slow
def test_the_specification_that_comes_with_a_protocol_needs_no_name() -> None:
    code, said = run("check", "paxos", "agreement", "--refines", "--states", 300)
    assert (code, "nothing broken until 300 states" in said) == (3, True), said
    assert run("check", "paxos", "--refines", "quorums_that_miss")[0] == 0


def test_a_step_that_is_not_allowed_is_shown_with_what_it_would_need(changed) -> None:
    strict = changed("/\\ b >= maxBal[a]\n", "/\\ b > maxBal[a]  \\* wrong\n")
    code, said = run("check", "paxos", "--refines", strict)
    assert code == 1
    assert "✘ Refinement: Mine does not allow this step of n1\n" in said
    assert '    votes[1]: {} -> {<<1004, "v1.0">>}\n' in said
    assert (
        '    Accept(1, 1004, "v1.0") would need\n      b > maxBal[a]  (Mine.tla, line 46)\n' in said
    )


@pytest.mark.slow
def test_a_failing_seed_can_be_repeated_with_the_specification(changed) -> None:
    strict = changed("/\\ b >= maxBal[a]\n", "/\\ b > maxBal[a]\n")
    code, said = run("sim", "paxos", "--seeds", 1, "--jobs", 1, "--refines", strict)
    assert code == 1
    assert "Accept(" in said
    assert f"--refines {strict}" in said


@pytest.mark.parametrize(
    ("words", "says"),
    [
        (("check", "Paxos.tla", "--refines"), "write the protocol first"),
        (("check", "comitia.protocols.commit:TRANSACTIONS", "--refines"), "a `specification`"),
        (("check", "commit", "--refines", "nowhere.tla"), "nowhere.tla: No such file"),
        (("explore", "--refines", "raft"), "write the protocol first"),
        (("explore", "Paxos.tla", "--refines"), "--refines wants a protocol"),
        (("sim", "paxos", "--refines", "nowhere.tla"), "nowhere.tla: No such file"),
    ],
)
def test_wrong_usage_says_what_is_wrong(words, says) -> None:
    code, said = run(*words)
    assert (code, says in said) == (2, True), said


def test_a_specification_may_not_ask_all_of_a_set_without_end(changed) -> None:
    wrong = changed("/\\ b > maxBal[a]\n", "/\\ \\A c \\in Ballot : c = b \\/ b > maxBal[a]\n")
    code, said = run("check", "paxos", "--refines", wrong)
    assert code == 2
    assert "Mine.tla, line 29, column 6: this set has no end" in said


@pytest.mark.slow
def test_a_protocol_of_ones_own_is_compared_as_the_page_says(tmp_path, monkeypatch) -> None:
    root = Path(__file__).parents[2]
    readme, page = (root / "README.md").read_text(), (root / "docs/tla.md").read_text()

    def block(kind: str, text: str, of: str) -> str:
        return next(b for b in re.findall(rf"^```{kind}\n(.*?)^```$", of, re.M | re.S) if text in b)

    monkeypatch.chdir(tmp_path)
    Path("Leader.tla").write_text(block("tla", "MODULE Leader", page))
    code = block("python", "class Candidate", readme) + block("python", "def constants", page)
    Path("leader_of_the_page.py").write_text(code)
    Path("forgetful_leader.py").write_text(code.replace('("voted_for",)', "()"))
    assert run("check", "leader_of_the_page:PROTOCOL", "--refines")[0] == 0
    words = "--refines", "--seeds", 3, "--jobs", 1
    assert run("sim", "leader_of_the_page:PROTOCOL", *words)[0] == 0
    code_, said = run("check", "forgetful_leader:PROTOCOL", "--refines")
    assert code_ == 1
    assert block("text", "Refinement", page) in said
