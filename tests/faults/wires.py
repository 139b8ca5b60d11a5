"""A wire between servers that delays what it carries, breaks off in the middle of it, and changes bytes.

    with Wires(net, ["chunk-1", "meta-2"]) as wires:      every connection to them now goes over such a wire
        wires.spoil(delay=0.02, cut=0.01, damage=0.01)    of a hundred pieces two come late, one is cut, one is changed
        wires.did()                                       what was done so far

A process in the namespace of each server takes its connections (a redirection by nftables) and makes one of its own to
the server for each: `python wires.py LISTEN TO` is that process. It is told what to do by lines of JSON, answers each
with what it did so far, and ends when its input is closed.

What it leaves to others: networks and processes (networks.py). Between servers all is TLS: a changed byte never arrives
as a frame."""

import asyncio
import contextlib
import json
import pathlib
import random
import subprocess
import sys

PIECE = 16 << 10
# How late a piece may come, and with it all behind it; a server is waited for much longer.
LATE_SECONDS_MAX = 0.1
TABLE = "ip bixiwire"


class Wire:
    """One process's share: carries bytes between its clients and the server at `to`."""

    def __init__(self, to: str):
        self.host, self.port = to.split(":")
        self.spoils = {"delay": 0.0, "cut": 0.0, "damage": 0.0}
        self.did = {"connections": 0, "delay": 0, "cut": 0, "damage": 0}

    async def take(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.did["connections"] += 1
        try:
            there = await asyncio.open_connection(self.host, self.port)
        except OSError:
            writer.transport.abort()
            return
        ways = [asyncio.ensure_future(self.carry(reader, there[1])), asyncio.ensure_future(self.carry(there[0], writer))]
        await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
        # If either end disconnects, so does the other.
        for way in ways:
            way.cancel()
        for end in (writer, there[1]):
            end.transport.abort()

    async def carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while piece := await reader.read(PIECE):
                writer.write(await self.spoiled(piece, writer))
                await writer.drain()

    async def spoiled(self, piece: bytes, writer: asyncio.StreamWriter) -> bytes:
        if random.random() < self.spoils["delay"]:
            self.did["delay"] += 1
            await asyncio.sleep(random.uniform(0, LATE_SECONDS_MAX))
        if random.random() < self.spoils["cut"]:
            self.did["cut"] += 1
            writer.write(piece[: len(piece) // 2])
            await writer.drain()
            raise ConnectionAbortedError
        if random.random() < self.spoils["damage"]:
            self.did["damage"] += 1
            at = random.randrange(len(piece))
            return piece[:at] + bytes([piece[at] ^ 1 << random.randrange(8)]) + piece[at + 1 :]
        return piece


async def serve(listen: str, to: str) -> None:
    wire = Wire(to)
    host, port = listen.split(":")
    server = await asyncio.start_server(wire.take, host, port)
    told = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(told), sys.stdin)
    async with server:
        print(json.dumps(wire.did), flush=True)
        while line := await told.readline():
            wire.spoils.update(json.loads(line))
            print(json.dumps(wire.did), flush=True)


class Wires:
    """Lays such wires to some servers of a `Networked` for as long as the block lasts. All of them are killed and
    started again when it begins, and when it ends: a connection keeps the way on which it was made."""

    def __init__(self, net, names: list):
        self.net, self.names, self.processes = net, names, []

    def __enter__(self) -> "Wires":
        try:
            for name in self.names:
                self.lay(name)
            self.net.restart(self.names)
        except BaseException:
            self.take_away()
            raise
        return self

    def __exit__(self, *_):
        self.take_away()
        self.net.restart(self.names)

    def lay(self, name: str) -> None:
        address = self.net.listens[name]
        port = int(address.split(":")[1])
        # Below the ports that the kernel gives out, and beside those of servers.
        between = port - 20_000
        inside = ["ip", "netns", "exec", self.net.space(name)]
        argv = [*inside, sys.executable, str(pathlib.Path(__file__)), f"0.0.0.0:{between}", address]
        process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.processes.append(process)
        assert process.stdout.readline(), f"the wire to {name} ended with {process.wait()}"
        rules = f"add table {TABLE}; add chain {TABLE} p {{ type nat hook prerouting priority -100; }}"
        rules += f"; add rule {TABLE} p tcp dport {port} redirect to :{between}"
        subprocess.run([*inside, "nft", rules], check=True)

    def take_away(self) -> None:
        for name in self.names:
            # One that was never laid has no table.
            subprocess.run(["ip", "netns", "exec", self.net.space(name), "nft", f"delete table {TABLE}"], capture_output=True)
        for process in self.processes:
            process.stdin.close()
            process.wait(60)

    def spoil(self, **how: float) -> None:
        self.tell({"delay": 0.0, "cut": 0.0, "damage": 0.0, **how})

    def did(self) -> dict:
        """Of all wires together."""
        answers = self.tell({})
        return {what: sum(answer[what] for answer in answers) for what in answers[0]}

    def tell(self, what: dict) -> list:
        answers = []
        for process in self.processes:
            process.stdin.write(json.dumps(what) + "\n")
            process.stdin.flush()
            answers.append(json.loads(process.stdout.readline()))
        return answers


if __name__ == "__main__":
    asyncio.run(serve(*sys.argv[1:]))
