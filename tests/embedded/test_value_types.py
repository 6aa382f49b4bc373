"""The values of libraries, those that a class declares, and the modules that reading imports."""

import array
import collections
import datetime
import decimal
import fractions
import importlib
import re
import sys
import time
import types

import msgspec
import pytest

import comitia
from comitia.embedded.machine import ObjectMachine
from comitia.embedded.opaque_object import OpaqueObjectMachine
from comitia.embedded.serialization import SerializationError, Serializer
from comitia.embedded.serialization.layout import SHAPE, TUPLE
from comitia.kernel import DecodeError

values = Serializer(types.new_class("Root"))


def assert_comes_back(value, serializer=values):
    found = serializer.unpack(serializer.pack(value))
    assert (type(found), found, repr(found)) == (type(value), value, repr(value))
    return found


@pytest.mark.parametrize(
    "value",
    [
        types.SimpleNamespace(a=[1]),
        types.MappingProxyType({"a": 1}),
        array.array("d", [1.5]),
        re.compile("a+", re.IGNORECASE),
        time.gmtime(0),
    ],
    ids=lambda value: type(value).__name__,
)
def test_containers_of_the_standard_library_come_back(value):
    assert_comes_back(value)


def test_a_restored_view_follows_its_mapping():
    prices = {}
    view, prices = values.unpack(values.pack([types.MappingProxyType(prices), prices]))
    prices["chair"] = 5
    assert view == {"chair": 5}


def test_references_after_a_named_tuple_of_the_standard_library_lead_to_the_same_values():
    lists = [[n] for n in range(5)]
    assert_comes_back([decimal.Decimal("1.5").as_tuple(), *lists, *lists])


@pytest.mark.heavy
def test_the_time_zones_of_pydantic_come_back():
    parse = pytest.importorskip("pydantic").TypeAdapter(datetime.datetime).validate_python
    for zone in ("Z", "+01:00", "-09:30"):
        assert_comes_back(parse(f"2027-01-05T09:00:00{zone}"))


def test_the_time_zones_of_pytz_come_back_as_the_same_objects():
    pytz = pytest.importorskip("pytz")
    for zone in (
        pytz.utc,
        pytz.FixedOffset(90),
        *map(pytz.timezone, ["Europe/Berlin", "Etc/GMT+3"]),
    ):
        summer = zone.localize(datetime.datetime(2027, 7, 1))
        assert assert_comes_back(summer).tzinfo is summer.tzinfo


def test_sorted_containers_come_back():
    library = pytest.importorskip("sortedcontainers")
    assert_comes_back(
        [library.SortedDict(b=1, a=2), library.SortedList("ba"), library.SortedSet("ba")]
    )


class Money:
    __module__ = "json"  # any library

    def __init__(self, cents):
        self.cents = cents

    def __reduce__(self):
        return Money, (self.cents,)


def test_a_class_declares_further_types(monkeypatch):
    monkeypatch.setattr(importlib.import_module("json"), "Money", Money, raising=False)

    class Declaring:
        VALUE_TYPES = (Money, (memoryview, bytes, memoryview))

    declaring = Serializer(Declaring)
    money, view = declaring.unpack(declaring.pack([Money(5), memoryview(b"ab")]))
    assert (money.cents, type(view), view) == (5, memoryview, b"ab")
    with pytest.raises(SerializationError, match="unless VALUE_TYPES declares it"):
        values.pack(Money(5))
    for value in (Money(5), memoryview(b"ab")):
        with pytest.raises(LookupError):
            values.unpack(declaring.pack(value))
    Declaring.VALUE_TYPES = (fractions,)
    with pytest.raises(TypeError, match="want a class"):
        Serializer(Declaring)


def test_reading_imports_the_modules_of_the_program_and_no_others(tmp_path, monkeypatch):
    for path in ("program/lazy_root.py", "program/lazy_own.py", "library/lazy_foreign.py"):
        (tmp_path / path).parent.mkdir(exist_ok=True)
        (tmp_path / path).write_text("class Thing: pass")
        monkeypatch.syspath_prepend((tmp_path / path).parent)
    serializer = Serializer(importlib.import_module("lazy_root").Thing)
    assert serializer.unpack(msgspec.msgpack.encode([10, "lazy_own:Thing"])).__name__ == "Thing"
    with pytest.raises(LookupError, match="import lazy_foreign in the module of Thing"):
        serializer.unpack(msgspec.msgpack.encode([10, "lazy_foreign:Thing"]))
    assert "lazy_foreign" not in sys.modules
    del sys.modules["lazy_root"], sys.modules["lazy_own"]


@pytest.fixture
def lazy_program(tmp_path, monkeypatch):
    """Return a replicated class; another module of its program imports `lazy_named` when called."""
    sources = {
        "program/lazy_root.py": LAZY_ROOT,
        "program/lazy_views/__init__.py": "def view():\n    import os, lazy_named as named",
        "library/lazy_named.py": "class Thing: pass",
        "library/lazy_foreign.py": "class Thing: pass",
    }
    for path, text in sources.items():
        (tmp_path / path).parent.mkdir(exist_ok=True, parents=True)
        (tmp_path / path).write_text(text)
    for directory in ("program", "library"):
        monkeypatch.syspath_prepend(tmp_path / directory)
    yield importlib.import_module("lazy_root").Box
    for name in ("lazy_root", "lazy_named", "lazy_foreign"):
        sys.modules.pop(name, None)


LAZY_ROOT = """
import comitia

class Box:
    @comitia.command
    def put(self, thing):
        self.thing = thing
"""


def box_with(kind, module):
    """Return the LEVEL command for a box with a thing of `module`, which is then forgotten."""
    machine = ObjectMachine(kind())
    machine.object.thing = importlib.import_module(module).Thing()
    command = machine.level_command(1)
    del sys.modules[module]
    return command


def restarted(machine, successor):
    chunks = list(machine.snapshot())
    for name in ("lazy_named", "lazy_foreign"):
        sys.modules.pop(name, None)
    successor.restore(chunks)
    return successor


def test_reading_imports_a_library_that_the_program_imports_later(lazy_program):
    machine = ObjectMachine(lazy_program())
    machine.apply([box_with(lazy_program, "lazy_named")])
    thing = restarted(machine, ObjectMachine(lazy_program())).object.thing
    assert type(thing).__module__ == "lazy_named"


def test_new_logs_and_snapshots_import_no_other_library(lazy_program):
    machine, command = ObjectMachine(lazy_program()), box_with(lazy_program, "lazy_foreign")
    with pytest.raises(LookupError, match="import lazy_foreign"):
        machine.apply([command])
    importlib.import_module("lazy_foreign")
    machine.apply([command])
    with pytest.raises(DecodeError, match="import lazy_foreign"):
        restarted(machine, ObjectMachine(lazy_program()))


@pytest.mark.parametrize("place", ["initial object", "argument", "snapshot"])
def test_data_of_earlier_releases_import_any_library_also_after_a_backup(lazy_program, place):
    machine, level = ObjectMachine(lazy_program()), box_with(lazy_program, "lazy_foreign")[:4]
    if place == "initial object":
        machine.apply([level])
    elif place == "argument":
        args = msgspec.msgpack.encode([TUPLE, [[SHAPE, "lazy_foreign:Thing", [], []]]])
        call = [b".put", args, msgspec.msgpack.encode(None), b"0", b"3.11 1 5e0c44d1a7f2"]
        machine.apply([machine.level_command(1), call])
    else:
        _, *locks, _ = machine.snapshot()
        machine.restore([msgspec.msgpack.encode([1, 1, 0, 0, len(locks)]), *locks, level[3]])
    backup = restarted(machine, OpaqueObjectMachine())
    thing = restarted(backup, ObjectMachine(lazy_program())).object.thing
    assert type(thing).__module__ == "lazy_foreign"


class Unreadable:
    Inner = collections.namedtuple("Inner", "x")  # its name says that the module has it

    def __init__(self):
        self.inner = self.Inner(1)

    @comitia.command
    def touch(self): ...


def test_a_new_object_that_cannot_be_read_does_not_enter_the_log(tmp_path):
    with pytest.raises(SerializationError, match=r"Unreadable\.inner: its copy cannot be read"):
        comitia.open(Unreadable, tmp_path / "data")
    assert not (tmp_path / "data").exists()
