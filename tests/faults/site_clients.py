"""The clients of several machines: S3 behind a load balancer, a guest with a volume, and a hard NFS mount.

None of them repeats a request that was refused. The guest and the mount repeat one whose connection broke, as QEMU
and Linux do.
"""

import contextlib
import itertools
import random
import threading
import time

import nfs
from harness import noise, wait_for
from machines import get
from nbd import Nbd, NbdError

# QEMU's `reconnect-delay`, as Bixi prints it.
RECONNECT_DELAY_S = 60
# After that long without an answer a connection counts as broken.
SILENCE_S = 20
PAUSE_S = 0.3


class Balancer:
    """Stands for an S3 client. Each request goes to the next machine whose /health/ready was 200 at the last check."""

    def __init__(self, machines: list):
        self.machines, self.ready, self.turns, self.over = machines, set(), itertools.count(), threading.Event()
        self.threads = [threading.Thread(target=self.watch, args=(machine,)) for machine in machines]
        self.take_keys()

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.over.set()
        for thread in self.threads:
            thread.join()

    def take_keys(self) -> None:
        self.clients = {machine: machine.client(connect_timeout=5, read_timeout=60) for machine in self.machines}
        self.exceptions = self.clients[self.machines[0]].exceptions

    def watch(self, machine) -> None:
        while not self.over.wait(0.5):
            is_ready = get(machine.s3, "/health/ready")[0] == 200
            (self.ready.add if is_ready else self.ready.discard)(machine)

    def pick(self):
        """Any, if none is ready."""
        ready = [machine for machine in self.machines if machine in self.ready] or self.machines
        return ready[next(self.turns) % len(ready)]

    def __getattr__(self, operation: str):
        time.sleep(PAUSE_S)
        return getattr(self.clients[self.pick()], operation)


class Reconnecting:
    """One connection at a time, and one request after the other. `errors` are the requests that failed."""

    def __init__(self, balancer: Balancer):
        self.balancer, self.machine, self.connection = balancer, None, None
        self.errors, self.steps, self.failure = [], 0, None
        self.random, self.over, self.thread = random.Random(36), threading.Event(), threading.Thread(target=self.work)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.over.set()
        self.thread.join()
        self.disconnect()

    def work(self) -> None:
        try:
            while not self.over.wait(PAUSE_S):
                self.step()
                self.steps += 1
        except Exception as failure:  # noqa: BLE001, the test's thread raises it
            self.failure = failure

    def run_for_steps(self, count: int) -> None:
        wanted = self.steps + count
        wait_for(f"{type(self).__name__} goes on", lambda: self.failure or self.steps >= wanted)
        if self.failure:
            raise self.failure

    def disconnect(self) -> None:
        if self.connection:
            self.connection.close()
        self.connection = None

    def request(self, send):
        """Sends it until it is answered, so that what must be stored is always known."""
        deadline, why = time.monotonic() + RECONNECT_DELAY_S, None
        while not self.over.is_set():
            if time.monotonic() > deadline:
                self.errors.append(f"no answer for {RECONNECT_DELAY_S} s: {why!r}")
                deadline += RECONNECT_DELAY_S
            try:
                if not self.connection:
                    self.machine = self.balancer.pick()
                    self.connection = self.connect(self.machine)
                return send(self.connection)
            except (NbdError, nfs.NfsError, OSError, EOFError) as error:
                # A handshake may be refused while another machine still has the volume.
                if self.connection and isinstance(error, (NbdError, nfs.NfsError)):
                    self.errors.append(f"{self.machine.name}: {error!r}")
                why = error
                self.disconnect()
                time.sleep(PAUSE_S)
        raise InterruptedError("the test has ended")

    def finish(self) -> None:
        """Ends the load after a whole step, and checks all that it has stored."""
        self.step = self.check_and_rest
        self.run_for_steps(2)

    def check_and_rest(self) -> None:
        self.check()
        self.step = lambda: None


class Guest(Reconnecting):
    """Writes and reads anywhere in a volume."""

    SIZE = 16 << 20

    def __init__(self, balancer: Balancer, volume: str):
        super().__init__(balancer)
        self.volume, self.content = volume, bytearray(self.SIZE)

    def connect(self, machine) -> Nbd:
        connection = Nbd(machine.nbd, timeout=SILENCE_S)
        with contextlib.ExitStack() as failed:
            failed.callback(connection.close)
            connection.go(self.volume)
            failed.pop_all()
        return connection

    def step(self) -> None:
        data = noise(f"block {self.steps}", self.random.choice([512, 4096, 128 << 10]))
        written, read = (self.random.randrange(0, self.SIZE - (128 << 10), 512) for _ in range(2))
        self.request(lambda volume: volume.write(written, data))
        self.content[written : written + len(data)] = data
        self.compare(read, 128 << 10)

    def compare(self, at: int, length: int) -> None:
        is_same = self.request(lambda volume: volume.read(at, length)) == self.content[at : at + length]
        assert is_same, f"wrong bytes served: {self.machine.name} at {at} of the volume"

    def check(self) -> None:
        for at in range(0, self.SIZE, 1 << 20):
            self.compare(at, 1 << 20)


class NfsConnection(nfs.Client):
    def exchange(self, record: bytes) -> bytes:
        if reply := super().exchange(record):
            return reply
        raise EOFError("the server hung up")

    def close(self) -> None:
        self.stream.close()
        self.socket.close()


class HardMount(Reconnecting):
    """Writes new files into a tree bucket and reads older ones. Each call has the same effect when it is repeated."""

    def __init__(self, balancer: Balancer, bucket: str):
        super().__init__(balancer)
        self.bucket, self.root, self.names = bucket, None, []

    def connect(self, machine) -> NfsConnection:
        connection = NfsConnection(machine, uid=0, source="0.0.0.0", host=machine.host)
        connection.socket.settimeout(SILENCE_S)
        return connection

    @staticmethod
    def body(name: str) -> bytes:
        return noise(name, random.Random(name).choice([100, 20_000, 100_000]))

    def step(self) -> None:
        self.root = self.root or self.request(lambda server: server.mount(f"/{self.bucket}"))
        name = f"file{self.steps}"
        file = self.request(lambda server: server.create(self.root, name, nfs.UNCHECKED))
        self.request(lambda server: server.write(file, 0, self.body(name)))
        self.names.append(name)
        self.compare(self.random.choice(self.names))

    def compare(self, name: str) -> None:
        is_same = self.request(lambda server: server.read(server.lookup(self.root, name))) == self.body(name)
        assert is_same, f"wrong bytes served: {self.machine.name} for {name}"

    def check(self) -> None:
        for name in self.names:
            self.compare(name)
