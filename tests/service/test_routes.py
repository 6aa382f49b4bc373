"""Messages and entries reach the handler of their tag, and no two parts can share a tag."""

import pytest

from comitia.service.routes import TagTable


def test_a_value_reaches_the_handler_of_its_tag_and_unknown_tags_are_ignored() -> None:
    table, seen = TagTable(), []
    table.add(b"\xc1hold", lambda *call: seen.append(("hold", *call)))
    table.add(b"\xc1skip", lambda *call: seen.append(("skip", *call)))
    for slot, value in enumerate((b"\xc1skip 1", b"\xc1later", b"", b"\xc1hol", b"\xc1hold")):
        table.dispatch(slot, value)
    assert seen == [("skip", 0, b"\xc1skip 1"), ("hold", 4, b"\xc1hold")]


@pytest.mark.parametrize("tag", [b"ab", b"a", b"abc", b""])
def test_a_tag_that_overlaps_another_is_refused(tag: bytes) -> None:
    table = TagTable()
    table.add(b"ab", print)
    with pytest.raises(ValueError, match="tag"):
        table.add(tag, print)
