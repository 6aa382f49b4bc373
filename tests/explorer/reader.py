"""A reader who plays stories and lessons with only a mouse, a keyboard or a finger."""

from __future__ import annotations

import json
import re
from typing import Any

from playwright.sync_api import expect

from comitia.explorer.lesson import Lesson
from comitia.explorer.page import WEB_DIRECTORY
from comitia.explorer.session import Action
from comitia.explorer.story import Story

LAPTOP, PHONE = {"width": 1366, "height": 680}, {"width": 390, "height": 664}
UNCOVERED_POINT = """element => {
    const {left, top, width, height} = element.getBoundingClientRect()
    const parts = [0.5, 0.4, 0.6, 0.3, 0.7, 0.2, 0.8]
    return parts.flatMap(a => parts.map(b => [left + a * width, top + b * height]))
        .find(([x, y]) => element.contains(document.elementFromPoint(x, y)))
}"""


class Reader:
    """Uses the page in `language` with `device`; a finger comes with a phone's window."""

    def __init__(self, tab: Any, device: str, language: str) -> None:
        self.tab, self.device, self.language = tab, device, language
        self.words = json.loads((WEB_DIRECTORY / f"{language}.json").read_text())
        tab.set_viewport_size(PHONE if device == "touch" else LAPTOP)
        self.go("story=raft&screen=2")
        tab.locator(".story .language").select_option(language)

    def go(self, fragment: str) -> None:
        """Follow a link within the page, which keeps its loaded Python."""
        self.tab.evaluate("fragment => { location.hash = fragment }", fragment)

    def press(self, selector: str, text: str | None = None) -> None:
        """Activate an element, which must be reachable without scrolling."""
        element = self.tab.locator(selector, has_text=text).first
        if self.device == "keyboard":
            element.press("Enter")
            return
        point = element.evaluate(UNCOVERED_POINT)
        assert point, f"{selector} is covered, or outside the window"
        (self.tab.touchscreen.tap if self.device == "touch" else self.tab.mouse.click)(*point)

    def sees(self, *selectors: str) -> None:
        """Assert that the elements lie completely inside the window."""
        for selector in selectors:
            expect(self.tab.locator(selector)).to_be_in_viewport(ratio=0.99)

    def play_story(self, story: Story) -> None:
        self.go(f"story={story.name}")
        scenes = story.page_data()["scenes"]
        for screen in (screen for scene in scenes for screen in scene["screens"]):
            expect(self.tab.locator(".words p")).to_have_text(
                getattr(screen["says"], self.language)
            )
            self.sees(".words", ".story .main", ".ring")
            self.press(".story .main")
        expect(self.tab.locator(".scrub")).to_have_value(str(screen["last"]))
        expect(self.tab.locator(".ring.live")).to_have_count(1)

    def play_lesson(self, lesson: Lesson) -> None:
        """Solve every task by hand, as the lesson's solution does."""
        actions, moments = lesson.solution()
        self.go(f"lesson={lesson.name}")
        self.tab.wait_for_url(re.compile(rf"#{lesson.scenario.protocol}.*&lesson={lesson.name}\b"))
        for number, task in enumerate(lesson.tasks):
            expect(self.tab.locator(".task p")).to_have_text(getattr(task.says, self.language))
            self.sees(".lesson", ".go", ".logs", ".ring")
            if task.answers:
                self.press(f".answers button:nth-child({task.right + 1})")
            moment = moments[number]
            for action in (a for a in actions if moments[number] <= a.at < moments[number + 1]):
                for _ in range(action.at - moment):
                    self.advance(".time .forward")
                self.perform(action)
                moment = action.at + 1
            if not self.tab.locator(".lesson.done").count():
                self.press(".go")
            because = getattr(task.because, self.language)
            expect(self.tab.locator(".lesson.done .because p")).to_have_text(because)
            self.sees(".lesson", ".go", ".logs", ".ring")
            for write in re.findall(r"x=\d", because):
                expect(self.tab.locator(".logs")).to_contain_text(write)
            if number + 1 < len(lesson.tasks):
                self.press(".because .main")

    def advance(self, selector: str, text: str | None = None) -> None:
        """Press an element that advances the run by one moment, and wait for that."""
        scrub = self.tab.locator(".scrub")
        moment = int(scrub.input_value())
        self.press(selector, text)
        expect(scrub).to_have_value(str(moment + 1))

    def perform(self, action: Action) -> None:
        verb, arguments = action.verb, action.arguments
        if verb == "heal" and not arguments:
            self.advance("button.heal")
        elif verb in ("cut", "heal"):
            here, there = (side.split(",") for side in arguments)
            for a, b in (sorted((a, b)) for a in here for b in there):
                self.press(f"[data-link='{a}-{b}']")
                self.advance(".menu button", self.words[f"link.{verb}"])
        elif verb == "drop":
            if self.device == "keyboard":
                self.tab.keyboard.press("m")
            else:
                self.press(f"[data-message='{arguments[0]}']")
            self.advance(".acts button", self.words["do.drop"])
        else:
            node = f"[data-node='{arguments[0]}']"
            self.press(node)
            self.advance(".menu button", self.words[f"do.{verb}"])
