"""Locates the PlusCal algorithm in a file, with its options and its stored translation."""

from __future__ import annotations

import re
from dataclasses import dataclass

from comitia.tla.errors import Place, SpecError
from comitia.tla.syntax.tokens import module_start

ALGORITHM = re.compile(r"--(?:fair\s+)?algorithm\b")
OPTIONS = re.compile(r"PlusCal\s+options\s*\(([^)]*)\)")
BEGIN = re.compile(r"^[ \t]*\\\*+[ \t]*BEGIN[ \t]+TRANSLATION.*\n", re.M)
END = re.compile(r"^[ \t]*\\\*+[ \t]*END[ \t]+TRANSLATION.*\n?", re.M)
OUTSIDE = re.compile(r'\(\*|\\\*.*|"(?:\\.|[^"\\\n])*"|====+|-{4,}[ \t]*MODULE\b')
INSIDE = re.compile(r"\(\*|\*\)")
FAIRNESS = ("wf", "sf", "wfNext", "nof")
IGNORED = ("nocfg", "unixEOL", "debug")
IGNORED_WITH_VALUE = ("lineWidth", "version")
"""Options that concern only the files which TLC's translator writes."""


@dataclass
class Options:
    """The translator's settings, from `PlusCal options (...)` in the file."""

    fairness: str = ""
    termination: bool = False
    label: bool = False
    """True if the translator adds missing labels."""
    label_root: str = "Lbl_"
    done_disjunct: bool = True
    """True if a terminated algorithm may stutter; otherwise its termination is a deadlock."""


@dataclass(frozen=True)
class AlgorithmSource:
    """The text of a TLA+ module, and where its PlusCal algorithm and its translation lie in it.

    `algorithm` and `translation` are (start, end) offsets into `text`.
    """

    text: str
    file: str
    algorithm: tuple[int, int]
    translation: tuple[int, int]
    """The range from BEGIN TRANSLATION to END TRANSLATION.  Without these markers, it is the empty
    range at the end of the algorithm's comment."""

    @property
    def stored(self) -> str:
        return self.text[slice(*self.translation)]

    def place(self, at: int) -> Place:
        return _place(self.text, self.file, at)

    def options(self) -> Options:
        """Parse the PlusCal options in the file.  Raises SpecError."""
        found = Options()
        written = OPTIONS.search(self.text)
        words = iter(re.findall(r"\w[\w.]*", written[1]) if written else ())
        for word in words:
            assert written is not None
            if word in FAIRNESS and found.fairness in ("", word):
                found.fairness = word
            elif word in FAIRNESS:
                raise SpecError(
                    f"the options {found.fairness} and {word} exclude each other",
                    self.place(written.start()),
                )
            elif word == "termination":
                found.termination = True
            elif word in ("label", "reportLabels"):
                found.label = True
            elif word == "labelRoot":
                found.label_root = next(words, found.label_root)
            elif word == "noDoneDisjunct":
                found.done_disjunct = False
            elif word in IGNORED_WITH_VALUE:
                next(words, None)
            elif word not in IGNORED:
                raise SpecError(
                    f"PlusCal has no option {word}; it has {', '.join(FAIRNESS)}, termination, "
                    "label, labelRoot and noDoneDisjunct",
                    self.place(written.start()),
                )
        if found.termination and not found.fairness:
            found.fairness = "wf"
        # TLC's translator also takes this option from its command line.
        if re.search(rf"^{re.escape(found.label_root)}\d+(\(self\))? ==", self.stored, re.M):
            found.label = True
        return found


def find(text: str, file: str) -> AlgorithmSource | None:
    """Locate the algorithm of the file's first module, or return None.  Raises SpecError."""
    if not (first := ALGORITHM.search(text)):
        return None
    module = module_start(text)
    comments, module_end = _comments(text, module)
    begin = BEGIN.search(text, module, module_end)
    for opened, closed in comments:
        if found := ALGORITHM.search(text, opened, closed):
            algorithm, after = (found.start(), closed - 2), closed
            break
    else:  # if the translation has markers, the algorithm may be before or after the module
        start = first.start()
        if begin is None or module <= start < module_end:
            return None
        algorithm, after = (start, module if start < module else len(text)), 0
    if begin is None:
        return AlgorithmSource(text, file, algorithm, (after, after))
    if not (end := END.search(text, begin.end(), module_end)):
        raise SpecError("this line has no END TRANSLATION", _place(text, file, begin.start()))
    return AlgorithmSource(text, file, algorithm, (begin.start(), end.end()))


def _comments(text: str, at: int) -> tuple[list[tuple[int, int]], int]:
    """Scan the TLA+ module that starts at the offset `at` for `(* *)` comments.

    Returns the (start, end) offsets of the comments, and the offset at which the module ends.
    """
    comments, modules = list[tuple[int, int]](), 0
    while found := OUTSIDE.search(text, at):
        at = found.end()
        modules += found[0].startswith("-") - found[0].startswith("=")
        if not modules:
            return comments, at
        depth = int(found[0] == "(*")
        while depth and (mark := INSIDE.search(text, at)):
            depth, at = depth + (1 if mark[0] == "(*" else -1), mark.end()
            if not depth:
                comments.append((found.start(), at))
    return comments, len(text)


def _place(text: str, file: str, at: int) -> Place:
    return Place(file, text.count("\n", 0, at) + 1, at - text.rfind("\n", 0, at))
