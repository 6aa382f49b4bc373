"""The progress bar stays out of the output that programs read."""

import io
import sys

import pytest

from comitia.cli.support import progress


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def test_without_a_terminal_only_a_long_run_prints_its_progress(monkeypatch, capsys) -> None:
    for every_s, printed in ((3600, ""), (0, "first\nsecond\n")):
        monkeypatch.setattr(progress, "REPORT_S", every_s)
        with progress.progress_bar(2) as bar:
            bar.update("first", 1)
            bar.advance("second")
        assert capsys.readouterr() == ("", printed)


@pytest.mark.parametrize("total", [None, 2])
def test_a_terminal_shows_the_bar_while_results_stay_in_their_pipe(monkeypatch, total) -> None:
    terminal, pipe = Terminal(), io.StringIO()
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(sys, "stderr", terminal)
    monkeypatch.setattr(sys, "stdout", pipe)
    with progress.progress_bar(total) as bar:
        bar.advance("[first]")
        print("result")
        bar.advance("second")
    assert pipe.getvalue() == "result\n"
    assert "[first]" in terminal.getvalue() and "second" in terminal.getvalue()
    assert sys.stderr is terminal
