"""A method's exception reaches the caller as itself, on Raft and on PBFT, and stops no member."""

import json
import threading
from dataclasses import dataclass

import pytest

import comitia
from comitia.bft.objects.client import ClientCodec, interpret
from comitia.bft.objects.machine import BftObjectMachine
from comitia.bft.objects.methods import WHOLE_ERRORS_LEVEL
from comitia.embedded.machine import ObjectMachine

pydantic = pytest.importorskip("pydantic")
pydantic_core = pytest.importorskip("pydantic_core")
JSONDecodeError = json.JSONDecodeError  # on PBFT, the module has to name it


@dataclass
class Taken(Exception):
    room: str


@dataclass(frozen=True)
class Closed(Exception):
    room: str
    days: int = 1


@dataclass(frozen=True, slots=True)
class Full(Exception):
    room: str


class Late(Exception):
    def __new__(cls, *, days):
        return super().__new__(cls)

    def __init__(self, *, days):
        super().__init__(f"{days} days late")
        self.days = days


class Reduced(Exception):
    def __init__(self, room, days):
        super().__init__(f"{room} for {days} days")
        self.room, self.days = room, days

    def __reduce__(self):
        return Reduced, (self.room, self.days)


class Faulty(Exception):
    __notes__ = 5

    def __init__(self):
        self.lock = threading.Lock()

    def __str__(self):
        raise SystemExit

    @property
    def args(self):
        raise SystemExit


class Disguised(Exception):
    __traceback__ = None

    @property
    def __class__(self):
        raise SystemExit


class Stay(pydantic.BaseModel):
    nights: int = pydantic.Field(gt=0)
    guest: str = ""

    @pydantic.field_validator("guest")
    @classmethod
    def _is_known(cls, name):
        if name == "custom":
            raise pydantic_core.PydanticCustomError("banned", "{name} is banned", {"name": name})
        raise ValueError("nobody knows that guest")


def _raise(error):
    raise error


CASES = {
    "dataclass": lambda: _raise(Taken("a")),
    "frozen": lambda: _raise(Closed(room="a")),
    "slots": lambda: _raise(Full(room="a")),
    "constructor": lambda: _raise(Late(days=3)),
    "reduced": lambda: _raise(Reduced("a", 3)),
    "json": lambda: json.loads("[1,"),
    "unicode": lambda: b"\xff".decode(),
    "file": lambda: _raise(FileNotFoundError(2, "no such file", "a.txt")),
    "group": lambda: _raise(ExceptionGroup("two", [Closed("a"), KeyError(1)])),
    "pydantic": lambda: Stay(nights=0, guest="x"),
    "pydantic custom": lambda: Stay(guest="custom"),
}
UNSTORABLE = {"faulty": lambda: _raise(Faulty()), "disguised": lambda: _raise(Disguised())}


class Hotel:
    def __init__(self):
        self.refusal = KeyError("stored")

    @comitia.command
    def book(self, case):
        (CASES | UNSTORABLE)[case]()

    @comitia.command
    def refuse(self):
        raise self.refusal


def on_raft(case):
    machine = ObjectMachine(Hotel())
    pack = machine.serializer.pack
    call = machine.to_log_command([b".book", pack((case,)), pack(None)], 0, 1)
    reply = machine.apply([machine.level_command(1), call])[1]
    assert reply.startswith(b"!")
    return machine.serializer.unpack(reply[1:])


def on_pbft(case, level=WHOLE_ERRORS_LEVEL):
    machine, codec = BftObjectMachine(Hotel), ClientCodec(Hotel)
    machine.feature_level = lambda: level
    for replica in (1, 2):
        machine.count_vote(replica, 1, machine.initial, (1, 2, 3, 4))
    (answer,) = machine.apply([[b".book", codec.pack((case,)), codec.pack(None)]], 5000, -3)
    return codec.unpack(interpret("book", answer)[1:])


def described(error):
    values = {name: repr(getattr(error, name, None)) for name in ("room", "days", "pos", "reason")}
    lines = error.errors() if isinstance(error, pydantic.ValidationError) else None
    return type(error), str(error), repr(error), values, repr(lines)


@pytest.mark.parametrize("raised_by", [on_raft, on_pbft])
@pytest.mark.parametrize("case", CASES)
def test_an_exception_arrives_as_itself(case, raised_by):
    with pytest.raises(Exception) as plain:  # noqa: PT011 - each case has its own
        Hotel().book(case)
    assert described(raised_by(case)) == described(plain.value)


def test_an_exception_that_can_be_neither_stored_nor_printed_is_named():
    assert "Faulty: its text is not available" in str(on_raft("faulty"))
    assert type(on_pbft("faulty")) is Faulty
    assert "Disguised" in str(on_raft("disguised"))


def test_below_the_level_replicas_answer_as_released_ones_do():
    assert type(on_pbft("group", level=5)) is RuntimeError
    assert on_pbft("file", level=5).filename is None


@pytest.mark.heavy
def test_a_frozen_exception_passes_a_deadline_and_a_stored_one_stays_unchanged(tmp_path):
    with comitia.open(Hotel, tmp_path) as hotel:
        with pytest.raises(Closed) as raised, comitia.within(60):
            hotel.book("frozen")
        assert raised.value.__notes__[0].startswith("in _raise (test_exceptions.py:")
        for _ in range(2):
            with pytest.raises(KeyError) as stored:
                hotel.refuse()
            assert len(stored.value.__notes__) == 1
