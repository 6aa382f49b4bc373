"""A member whose object cannot be saved goes on, keeps its log, and raises an alarm."""

import collections

import pytest
from timeouts import wait

import comitia
from comitia.embedded.proxy import access_to
from comitia.node.admin.service_health import summaries

Misnamed = collections.namedtuple("Other", "x")


class Box:
    def __init__(self):
        self.content, self.count = None, 0

    @comitia.command
    def fill(self, what):
        self.content = {"unwritable": {}.keys(), "unreadable": Misnamed(1)}.get(what)
        self.count += 1
        return self.count


def snapshot(box):
    """Try to take a snapshot; return the member's alarms."""
    member = access_to(box).member
    host, alarms = member._host, []

    def begin():
        if host.snapshots.running:
            member._loop.call_later(0.01, begin)
            return
        host.snapshots.compaction.begin()
        host.snapshots.compaction._task.add_done_callback(lambda _: alarms.append(summaries(host)))

    member._loop.call_soon_threadsafe(begin)
    wait(lambda: alarms, "the snapshot's end")
    return alarms[0]["object"].alarms if "object" in alarms[0] else {}


@pytest.mark.heavy
@pytest.mark.parametrize("what", ["unwritable", "unreadable"])
def test_the_alarm_names_the_attribute_and_nothing_is_lost(what, tmp_path):
    with comitia.open(Box, tmp_path) as box:
        assert box.fill(what) == 1
        assert snapshot(box)["UNSAVABLE"].startswith("Box.content: ")
    with comitia.open(Box, tmp_path) as box:
        assert box.fill("nothing") == 2
        assert snapshot(box) == {}
