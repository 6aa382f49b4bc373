"""The stories of the explorer, in the order in which the page lists them."""

from __future__ import annotations

from comitia.explorer.stories import paxos, raft
from comitia.explorer.story import Story

STORIES: tuple[Story, ...] = (raft.STORY, paxos.STORY)
