"""Transactions that take and free one seat, so that a value changes and changes back.

Unique values cannot show a read of a lost commit that has restored an earlier value.
"""

from __future__ import annotations

import asyncio
from random import Random
from typing import Final, NamedTuple

from comitia.clients.errors import RequestError
from comitia.clients.sql.async_client import AsyncSqlClient
from comitia.clients.streams import Targets
from comitia.torture.clients import WorkloadClient, WorkloadResults, all_of
from comitia.wire.hrana import Options

WRITERS, READERS = 2, 2
_DATABASE: Final = Options("seat")
"""In a shared database, the transactions of other clients would wait for each commit."""
_SCHEMA: Final = "CREATE TABLE IF NOT EXISTS changes (ticket, taken)"
_SEAT: Final = "SELECT coalesce((SELECT taken FROM changes ORDER BY rowid DESC LIMIT 1), 0)"


class Observation(NamedTuple):
    """What a transaction has read, and the changes between which it must take effect."""

    taken: int
    acknowledged: int
    """How many changes had been acknowledged when it began."""
    last_ticket: int
    """That of the last change that had begun when it ended."""


def connect(members: Targets, rng: Random) -> AsyncSqlClient:
    """Return the connection of a `SeatClient`."""
    return AsyncSqlClient(members, rng, _DATABASE)


class SeatClient(WorkloadClient[AsyncSqlClient]):
    """Checks that each reader has seen a state which the surviving changes had in its time."""

    pause_s = 0.1

    def __init__(
        self,
        connection: AsyncSqlClient,
        results: WorkloadResults,
        number: int,
        rng: Random,
        members: Targets,
    ) -> None:
        super().__init__(connection, results, number, rng)
        self._members = members
        self._clients: list[AsyncSqlClient] = []  # all at one member, so that they queue there
        self._last_ticket = 0
        self._acknowledged: list[int] = []
        self._observations: list[Observation] = []

    async def step(self) -> None:
        try:
            if not self._clients:
                member = self.rng.choice(self._members())
                self._clients = [
                    connect(lambda: [member], self.rng) for _ in range(WRITERS + READERS)
                ]
                await self._clients[0].execute(_SCHEMA)
            writers, readers = self._clients[:WRITERS], self._clients[WRITERS:]
            await all_of([*map(self._change, writers), *map(self._observe, readers)])
        except RequestError:
            self.disconnect()
            raise
        if self.rng.random() < 0.02:
            self.disconnect()

    async def _begin(self, client: AsyncSqlClient) -> int:
        """Take the lock; return how many changes were acknowledged before that."""
        await asyncio.sleep(self.rng.choice((0, 0.005)) * self.rng.random())
        acknowledged = len(self._acknowledged)
        await client.execute("BEGIN IMMEDIATE")
        return acknowledged

    async def _change(self, client: AsyncSqlClient) -> None:
        await self._begin(client)
        ticket = self._last_ticket = self._last_ticket + 1
        await client.execute("INSERT INTO changes VALUES (?, ?)", ticket, self.rng.randrange(2))
        await client.execute("COMMIT")
        self._acknowledged.append(ticket)

    async def _observe(self, client: AsyncSqlClient) -> None:
        acknowledged = await self._begin(client)
        ((taken,),) = await client.execute(_SEAT)
        self._observations.append(Observation(taken, acknowledged, self._last_ticket))
        await client.execute("COMMIT")

    async def final_check(self) -> None:
        await self.connection.execute(_SCHEMA)
        rows = await self.connection.execute("SELECT ticket, taken FROM changes ORDER BY rowid")
        states = [(0, 0), *rows]
        positions = {ticket: position for position, (ticket, _) in enumerate(states)}
        if lost := [each for each in self._acknowledged if each not in positions]:
            self.results.report("atomicity", f"the seat lacks the acknowledged changes {lost}")
            return
        earliest = [0]  # for each number of acknowledged changes, the first state with all of them
        for ticket in self._acknowledged:
            earliest.append(max(earliest[-1], positions[ticket]))
        for seen in self._observations:
            later = states[earliest[seen.acknowledged] :]
            if not any(ticket <= seen.last_ticket and each == seen.taken for ticket, each in later):
                text = f"{seen} fits no state of the seat from {later[0]} on"
                self.results.report("serializability", text)
                return

    def disconnect(self) -> None:
        super().disconnect()
        while self._clients:
            self._clients.pop().disconnect()
