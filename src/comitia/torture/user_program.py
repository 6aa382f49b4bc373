"""A program of the user as the client of a tortured cluster; its exit code is the verdict."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from itertools import count

from comitia.system.addresses import Address

Targets = Callable[[], Sequence[Address]]


class ProgramRunner:
    """Runs a program again and again, until the time is over or it has failed."""

    def __init__(self, words: Sequence[str], targets: Targets) -> None:
        """In `words`, `{addresses}` and `{balancer}` stand for the front door at `targets`."""
        self._words, self._targets = words, targets
        self.exit_codes: list[int] = []

    async def attend(
        self, seconds: float, break_until: Callable[[Callable[[], bool]], Awaitable[None]]
    ) -> None:
        """Let faults happen for as long as the program runs.  Raises OSError if it cannot start."""
        balancer = LoadBalancer(self._targets)
        running = asyncio.create_task(self._repeat(seconds, await balancer.start()))
        try:
            await break_until(running.done)
            await running
        finally:
            running.cancel()
            await asyncio.wait([running])
            await balancer.close()

    async def _repeat(self, seconds: float, balancer: Address) -> None:
        until_s = time.monotonic() + seconds
        while not self.exit_codes or (self.exit_codes[-1] == 0 and time.monotonic() < until_s):
            addresses = ",".join(map(str, self._targets()))
            words = [
                word.replace("{addresses}", addresses).replace("{balancer}", str(balancer))
                for word in self._words
            ]
            self.exit_codes.append(await _run(words))


async def _run(words: Sequence[str]) -> int:
    """Run a program, and end its process group with it; standard output is the report's."""
    process = await asyncio.create_subprocess_exec(
        *words, stdin=asyncio.subprocess.DEVNULL, stdout=sys.__stderr__, start_new_session=True
    )
    try:
        return await process.wait()
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.wait()


class LoadBalancer:
    """One address for all members: each connection goes to the next member that accepts it."""

    def __init__(self, targets: Targets) -> None:
        self._targets, self._turns = targets, count()
        self._tasks: set[asyncio.Task[None]] = set()

    async def start(self) -> Address:
        """Listen; return where."""
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", 0)
        return Address(*self._server.sockets[0].getsockname())

    async def close(self) -> None:
        """Stop listening and break every connection."""
        self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(self._carry(reader, writer))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        targets = self._targets()
        first = next(self._turns) % len(targets)
        with contextlib.closing(writer):
            for target in (*targets[first:], *targets[:first]):
                try:
                    back, onward = await asyncio.open_connection(target.host, target.port)
                except OSError:
                    continue  # this member is down
                with contextlib.closing(onward):
                    await asyncio.gather(_pump(reader, onward), _pump(back, writer))
                return


async def _pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Pass bytes on, and then their end: whoever sends no more may still await an answer."""
    try:
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()
        writer.write_eof()
    except OSError:
        writer.close()
