"""Released versions read the records that this one writes, and it reads theirs."""

from __future__ import annotations

import subprocess
import sys

import pytest
from releases import ROOT, releases_since, source_of

pytest.importorskip("pydantic")
pytestmark = pytest.mark.slow

PROGRAM = """
import dataclasses, datetime, decimal, enum, sys, typing, uuid, warnings
sys.path.insert(0, sys.argv[1])
warnings.simplefilter("ignore", DeprecationWarning)
import attrs, msgspec, pydantic
from comitia.embedded.values import Values

class Status(enum.Flag):
    HELD, PAID = 1, 2

@dataclasses.dataclass
class Derived:
    item: str
    def __post_init__(self):
        self.label = self.item.upper()

class Model(pydantic.BaseModel):
    item: typing.Any
    note: str = ""

class Row(typing.NamedTuple):
    item: str

class Packed(msgspec.Struct, kw_only=True):
    item: str

@dataclasses.dataclass(slots=True)
class Slotted:
    item: str

@attrs.define
class Defined:
    item: str

noon = datetime.datetime(2026, 1, 1, 12, tzinfo=datetime.UTC)
items = ["a", "b", uuid.UUID(int=2**100), noon, noon, decimal.Decimal(1), Status.HELD]
if Status(3).__reduce_ex__(4)[0] is Status:  # under early Pythons, the releases cannot write it
    items.append(Status(3))
value = [kind(item=item) for kind in (Derived, Row, Packed, Slotted, Defined) for item in "ab"]
value += [Model(item=item) for item in items]
value += [Model(item=value[-1]), value[-2], items]
if written := sys.stdin.read():
    found = Values(Model).unpack(bytes.fromhex(written))
    assert found == value and found[0].label == "A" and found[-3].item is found[-4], found
    assert found[-2] is found[-5] and found[-2].model_fields_set == {"item"}
print(Values(Model).pack(value).hex())
"""


@pytest.mark.parametrize("release", releases_since("922c7a3"))
def test_each_reads_what_the_other_writes(release, tmp_path):
    data = b""
    for source in (ROOT / "src", source_of(release, tmp_path), ROOT / "src"):
        data = subprocess.check_output([sys.executable, "-c", PROGRAM, source], input=data, env={})
