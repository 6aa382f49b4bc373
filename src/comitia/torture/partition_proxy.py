"""A relay in front of every node's peer port, which can cut links without harming processes.

Nodes dial each other through it.  The greeting says which node dials which; while a direction is
cut, the relay holds all its bytes back, as TCP does on a broken path, and forwards them later.
"""

from __future__ import annotations

import asyncio
import socket

from comitia.node.transport import frames, handshake


class PartitionProxy:
    """One listening port per node; the relay passes connections on to the node's own port."""

    def __init__(self, peers: dict[int, int]) -> None:
        """`peers`: the port of each node, on 127.0.0.1."""
        self.peers = peers
        self.ports: dict[int, int] = {}
        self.numbers: dict[int, int] = {}
        """The relay's number of a node, by the number that the node gives itself, if different."""
        self._cut: set[tuple[int, int]] = set()
        self._changed = asyncio.Event()
        self._servers: dict[int, asyncio.Server] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    async def start(self) -> None:
        """Listen; `ports` says where."""
        for node, port in self.peers.items():
            await self.move(node, port)

    async def move(self, node: int, port: int) -> int:
        """`node` listens at `port` from this moment; return the new port for the other nodes."""
        self.peers[node] = port
        if (server := self._servers.get(node)) is not None:
            server.close()

        async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await self._carry(node, reader, writer)

        sock = socket.create_server(("127.0.0.1", 0))
        self._servers[node] = await asyncio.start_server(accept, sock=sock)
        self.ports[node] = at = int(sock.getsockname()[1])
        return at

    def cut(self, node: int) -> None:
        """Cut all traffic to and from `node`."""
        for other in self.peers:
            self.cut_way(node, other)
            self.cut_way(other, node)

    def cut_way(self, src: int, dst: int) -> None:
        """Cut the direction from `src` to `dst`; the other direction continues."""
        self._cut.add((src, dst))

    def mend(self) -> None:
        """Restore every link."""
        self._cut.clear()
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    async def close(self) -> None:
        """Stop listening and break every connection."""
        for server in self._servers.values():
            server.close()
        for task in list(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _carry(
        self, node: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        onward: asyncio.StreamWriter | None = None
        try:
            seen, known = b"", None
            hello = frames.FrameReader()
            while known is None:
                data = await reader.read(1 << 16)
                if not data:
                    return
                seen += data
                for _, payload in hello.feed(data):
                    number = handshake.decode(payload).identity.node
                    known = known or self.numbers.get(number, number)
            await self._passable((known, node))
            back, onward = await asyncio.open_connection("127.0.0.1", self.peers[node])
            onward.write(seen)
            await asyncio.gather(
                self._pump(reader, onward, (known, node)), self._pump(back, writer, (node, known))
            )
        except (asyncio.CancelledError, OSError, frames.FrameError, handshake.HandshakeError):
            return  # closed; or one end is gone or is no node, and the other end learns of it below
        finally:
            self._tasks.discard(task)
            for end in (writer, onward):
                if end is not None:
                    end.transport.abort()

    async def _passable(self, way: tuple[int, int]) -> None:
        while way in self._cut:
            await self._changed.wait()

    async def _pump(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, way: tuple[int, int]
    ) -> None:
        while data := await reader.read(1 << 16):
            await self._passable(way)
            if writer.is_closing():
                break
            writer.write(data)
            await writer.drain()
        raise ConnectionResetError("the other end has closed")
