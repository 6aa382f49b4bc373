"""Compares the processor time of saving and loading a replicated object with that of `pickle`.

python benchmarks/serializer.py [--count 50000]
"""

from __future__ import annotations

import argparse
import enum
import pickle
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from functools import partial
from typing import Any
from uuid import UUID

from pydantic import BaseModel

from comitia.bft.objects.classes import KnownClasses
from comitia.bft.objects.state import StateSerializer
from comitia.embedded.serialization import Serializer
from comitia.system import gc

REPEATS = 3


@dataclass
class Order:
    number: int
    item: Any
    price: Any


@dataclass(frozen=True)
class Entry:
    number: int
    item: str


class Status(enum.Enum):
    HELD = enum.auto()


class Guest(BaseModel):
    name: str
    email: str
    age: int


class Line(BaseModel):
    item: str
    price: Decimal


class Booking(BaseModel):
    id: UUID
    guest: Guest
    arrival: date
    made: datetime
    status: Status
    lines: list[Line]
    note: str = ""


def guest(n: int) -> Guest:
    return Guest(name=f"guest {n}", email=f"guest{n}@example.org", age=n % 90)


def booking(n: int) -> Booking:
    made = datetime.fromtimestamp(n, UTC)
    lines = [Line(item=f"item {n + each}", price=Decimal(n)) for each in range(2)]
    return Booking(
        id=UUID(int=n << 96),
        guest=guest(n),
        arrival=made.date(),
        made=made,
        status=Status.HELD,
        lines=lines,
    )


class Shop:
    def __init__(self, data: Any) -> None:
        self.data = data


STATES: dict[str, Callable[[int], Any]] = {
    "counters": lambda n: n,
    "dataclasses": lambda n: Order(n, f"item {n}", n / 4),
    "frozen dataclasses": lambda n: Entry(n, f"item {n}"),
    "dictionaries": lambda n: {"number": n, "item": f"item {n}"},
    "dataclasses with a list": lambda n: Order(n, [f"item {n}", "box"], n),
    "dataclasses with a time and a decimal": lambda n: Order(
        n, datetime.fromtimestamp(n, UTC), Decimal(n)
    ),
    "pydantic models": guest,
    "pydantic bookings of four models, with an ID, dates and decimals": booking,
}


def seconds(work: Callable[[], Any]) -> float:
    """Return the least processor time of `work`, with the collector paused as for a snapshot."""
    times = []
    for _ in range(REPEATS):
        with gc.paused():
            began_s = time.process_time()
            work()
            times.append(time.process_time() - began_s)
    return min(times)


def save_and_load_s(shop: Shop, save: Callable[[Any], bytes], load: Any) -> tuple[float, float]:
    return seconds(partial(save, shop)), seconds(partial(load, save(shop)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=50_000, help="entries in the object")
    count = parser.parse_args().count
    raft, pbft = Serializer(Shop), StateSerializer(Shop, KnownClasses(Shop).all)
    print("| a dictionary of | Raft: save | load | both | PBFT: save | load | both |")
    print("|---|---|---|---|---|---|---|")
    for name, make in STATES.items():
        shop = Shop({f"key {n}": make(n) for n in range(count)})
        base = save_and_load_s(shop, pickle.dumps, pickle.loads)
        ratios = []
        for ways in ((raft.pack, raft.unpack), (pbft.save, pbft.load)):
            own = save_and_load_s(shop, *ways)
            ratios += own[0] / base[0], own[1] / base[1], sum(own) / sum(base)
        print(f"| {name} |", " | ".join(f"{ratio:.1f}" for ratio in ratios), "|")


if __name__ == "__main__":
    main()
