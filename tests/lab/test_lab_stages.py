"""The stages pass correct solutions of different styles, and fail each planted mistake."""

import re

import pytest
from lab_mistakes import PAXOS, RAFT, edited

from comitia.lab import LANGUAGES, NAMES, load_lab, scenario_trial
from comitia.lab.report import Reporter
from comitia.lab.runner import Verdict, load_solution, run_stages

EXPENSIVE = ("late-messages", "reads", "simulation", "search", "redis")
campaign = pytest.mark.campaign


def results(folder, name, source, only=None, without=()):
    lab = load_lab(name)
    (folder / lab.file_name).write_text(source)
    stages = [s for s in lab.stages if s.name not in without and (only is None or s.name in only)]
    return list(run_stages(load_solution(lab, folder / lab.file_name), stages))


def assert_passed(found):
    assert [(r.trial, r.finding.rule, r.finding.detail) for r in found if r.finding] == []
    assert {result.verdict for result in found} == {Verdict.PASSED}
    assert [trial for r in found for trial, remark in r.remarks if remark.kind != "bounded"] == []


@pytest.mark.slow
@pytest.mark.parametrize("solution", ["plain_raft", "plain_paxos"])
def test_a_solution_reaches_and_passes_the_directed_scenarios(tmp_path, solution):
    name = solution.partition("_")[2]
    assert_passed(results(tmp_path, name, edited(solution), without=EXPENSIVE))


@campaign
@pytest.mark.parametrize("solution", ["plain_raft", "tuned_raft", "plain_paxos", "tuned_paxos"])
def test_a_solution_passes_every_stage(tmp_path, solution):
    assert_passed(results(tmp_path, solution.partition("_")[2], edited(solution)))


STYLES = {
    "no pre-vote": ("PRE_VOTE = True", "PRE_VOTE = False"),
    "a leader that never gives up": ("CHECK_QUORUM = True", "CHECK_QUORUM = False"),
    "no no-op": ("NO_OP = True", "NO_OP = False"),
    "neither": ("QUORUM = True", "QUORUM = False", "NO_OP = True", "NO_OP = False"),
    "entries with heartbeats": ("EAGER = True", "EAGER = False"),
    "large batches": ("MAX_ENTRIES = 1", "MAX_ENTRIES = 100"),
    "slowest timers": ("= 25, 2, 8", "= 50, 2, 10", "EAGER = True", "EAGER = False"),
    "fastest timers": ("= 25, 2, 8", "= 20, 1, 8"),
}


@campaign
@pytest.mark.parametrize("style", STYLES)
def test_no_style_of_raft_is_accused(tmp_path, style):
    source = edited("tuned_raft", *STYLES[style])
    assert_passed(results(tmp_path, "raft", source, without=("search", "redis")))


MISTAKES = {("raft", title): each for title, each in RAFT.items()} | {
    ("paxos", title): each for title, each in PAXOS.items()
}
IN_CI = (
    "figure 8",
    "stale replies count",
    "always truncates",
    "restart frees the own vote",
    "local read",
    "promise is broken",
    "same value keeps its number",
)


@pytest.mark.parametrize(
    ("name", "title"),
    [
        pytest.param(*key, marks=pytest.mark.slow if key[1] in IN_CI else campaign)
        for key in MISTAKES
    ],
)
def test_a_planted_mistake_fails_its_stage_with_a_rule_of_the_texts(
    tmp_path, monkeypatch, name, title
):
    monkeypatch.setattr(scenario_trial, "SHRINK_ATTEMPTS", 20)
    mistake = MISTAKES[name, title]
    (result,) = results(tmp_path, name, mistake.source(), only=[mistake.stage])
    assert result.verdict == Verdict.FAILED
    assert result.finding.rule in Reporter(load_lab(name), "en").texts["rules"]


@campaign
@pytest.mark.parametrize(
    "title", ["no restriction", "vote is volatile", "log is volatile", "figure 8", "local read"]
)
def test_the_earlier_stages_need_not_the_rule_of_a_later_one(tmp_path, title):
    *earlier, failed = (
        result
        for result in results(tmp_path, "raft", RAFT[title].source())
        if result.verdict != Verdict.NOT_RUN
    )
    assert_passed(earlier)
    assert failed.stage.name == RAFT[title].stage


@pytest.mark.slow
def test_a_solution_serves_redis_and_survives_sigkill(tmp_path):
    assert_passed(results(tmp_path, "raft", edited("plain_raft"), only=["redis"]))


@campaign
def test_the_last_stage_notices_a_lost_write(tmp_path):
    (result,) = results(tmp_path, "raft", RAFT["log is volatile"].source(), only=["redis"])
    assert result.verdict == Verdict.FAILED
    assert "after kill -9 of all members" in result.finding.detail


@pytest.mark.parametrize("name", NAMES)
def test_every_stage_trial_and_rule_has_its_texts_in_both_languages(name):
    lab = load_lab(name)
    texts = Reporter(lab, "en").texts
    assert list(texts["stages"]) == [stage.name for stage in lab.stages]
    assert set(texts["trials"]) == {trial.name for stage in lab.stages for trial in stage.trials}
    assert all("hint_en" in rule for rule in texts["rules"].values())
    for table in texts.values():
        for key, entry in table.items():
            assert all(entry[language] for language in LANGUAGES), key
            assert ("hint_en" in entry) == ("hint_zh" in entry), key
    code = "".join(path.read_text("utf-8") for path in lab.resources.glob("*.py"))
    named = re.findall(r'(?:expect|require|Unmet|Violation)\(\s*"(\w+)"|class (\w+)\(Rule\)', code)
    assert {"".join(each) for each in named} - {"LeaderInvariants"} <= set(texts["rules"])


@pytest.mark.parametrize("name", NAMES)
def test_both_texts_of_a_lab_list_its_stages_and_have_the_same_code(name):
    lab = load_lab(name)
    pages = [(lab.resources / file).read_text("utf-8") for file in ("README.md", "README.zh.md")]
    stages = [(str(number), stage.name) for number, stage in enumerate(lab.stages, 1)]
    for page in pages:
        assert re.findall(r"^(\d+)\. \*\*([a-z0-9-]+)", page, re.M) == stages
    english, chinese = (re.findall(r"^```\w+\n.*?^```", page, re.M | re.S) for page in pages)
    assert english == chinese
