"""Brokers on the loopback, each read by its usual client: nats-server, RabbitMQ, and librdkafka's mock of Kafka.

Each has `url`, `kill`, `start`, and `received`, which returns the messages so far in the order of their arrival.
"""

import asyncio
import base64
import contextlib
import ctypes
import hashlib
import hmac
import json
import pathlib
import select
import signal
import socket
import socketserver
import ssl
import struct
import subprocess
import threading

import pytest

from daemons import Certificate, Daemon, InThread
from harness import PATIENCE, free_port, wait_for
from identities import unique

# SCRAM escapes a comma and an equals sign, and JSON a quote.
USER, PASSWORD = "bixi,a=b", 'sesame "ü:@,='


class Nats(Daemon):
    """`login` is that of Bixi: "password", "token" or "none"."""

    def __init__(self, folder: pathlib.Path, has_stream: bool, certificate: Certificate | None = None, login: str = "password"):
        self.nats, self.port = pytest.importorskip("nats"), free_port()
        super().__init__(folder, ["nats-server", "--config", "nats.conf"], [self.port])
        self.has_stream, self.certificate, self.login, self.messages = has_stream, certificate, login, []
        self.url = f"nats{'+tls' if certificate else ''}://127.0.0.1:{self.port}/s3.events{'?jetstream=true' * has_stream}"
        self.loop, self.client = asyncio.new_event_loop(), None
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def __exit__(self, *_):
        self.kill()
        self.loop.call_soon_threadsafe(self.loop.stop)

    def call(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result(PATIENCE)

    def configure(self, subjects: str) -> None:
        """Says to which subjects Bixi's user may publish."""
        bixi = {"user": USER, "password": PASSWORD, "permissions": {"publish": subjects}}
        logins = {"password": {"users": [bixi, {"user": "reader", "password": "reader"}]}, "token": {"token": PASSWORD}}
        settings = {"listen": f"127.0.0.1:{self.port}", "authorization": logins.get(self.login, {}) | {"timeout": 60}}
        settings["jetstream"] = {"store_dir": str(self.folder), "max_memory_store": 1 << 26, "max_file_store": 1 << 28}
        if self.certificate:
            settings["tls"] = {"cert_file": str(self.certificate.pem), "key_file": str(self.certificate.key), "timeout": 60}
        (self.folder / "nats.conf").write_text(json.dumps(settings, ensure_ascii=False, indent=1))

    def permit(self, subjects: str) -> None:
        reloads = self.log.read_text().count("Reloaded server")
        self.configure(subjects)
        self.process.send_signal(signal.SIGHUP)
        wait_for("NATS has its new settings", lambda: self.log.read_text().count("Reloaded server") > reloads)

    def start(self) -> None:
        """NATS drops what nobody subscribes to, so Bixi may publish only once the reader is there."""
        self.configure("nothing")
        super().start()
        try:
            self.call(self.subscribe())
            self.permit("s3.events")
        except BaseException:
            self.kill()
            raise

    def kill(self) -> None:
        super().kill()
        if self.client:
            with contextlib.suppress(OSError):
                self.call(self.client.close())

    async def subscribe(self) -> None:
        async def take(message):
            self.messages.append(message.data)

        login = {"password": {"user": "reader", "password": "reader"}, "token": {"token": PASSWORD}}.get(self.login, {})
        tls = self.certificate and ssl.create_default_context(cafile=self.certificate.pem)
        url = f"nats://127.0.0.1:{self.port}"
        self.client = await self.nats.connect(url, tls=tls, allow_reconnect=False, connect_timeout=PATIENCE, **login)
        self.streams = self.client.jetstream(timeout=PATIENCE)
        await (self.add_stream() if self.has_stream else self.client.subscribe("s3.events", cb=take))
        await self.client.flush(PATIENCE)

    async def add_stream(self, **limits) -> None:
        await self.streams.add_stream(name="events", subjects=["s3.events"], **limits)

    def received(self) -> list:
        if self.has_stream:
            last = self.call(self.streams.stream_info("events")).state.last_seq
            for number in range(len(self.messages) + 1, last + 1):
                self.messages.append(self.call(self.streams.get_msg("events", number)).data)
        return list(self.messages)


class TlsFirst(InThread, socketserver.ThreadingTCPServer):
    """Puts TLS before a plain port. So NATS greets after the handshake, as it does since 2.10 with `handshake_first`."""

    def __init__(self, port: int, certificate: Certificate):
        super().__init__(("127.0.0.1", 0), None)
        self.port, self.plain_port, self.certificate = self.server_address[1], port, certificate

    def finish_request(self, request, _):
        with (
            contextlib.suppress(OSError),
            self.certificate.for_server().wrap_socket(request, server_side=True) as client,
            socket.create_connection(("127.0.0.1", self.plain_port)) as server,
        ):
            while data := (source := select.select([client, server], [], [])[0][0]).recv(1 << 20):
                (server if source is client else client).sendall(data)


def rabbitmqctl(broker: Daemon, *argv) -> str:
    environment = broker.environment | {"RABBITMQ_CTL_DIST_PORT_MIN": str(port := free_port()), "RABBITMQ_CTL_DIST_PORT_MAX": str(port)}
    return subprocess.check_output(["/usr/lib/rabbitmq/bin/rabbitmqctl", "--quiet", *argv], env=environment, text=True, timeout=PATIENCE)


@contextlib.contextmanager
def rabbitmq(folder: pathlib.Path, certificate: Certificate):
    """RabbitMQ with a port mapper of its own. Its ports are that of AMQP, and that of AMQP with TLS."""
    plain, secure, mapper = free_port(), free_port(), free_port()
    (folder / "plugins").write_text("[].\n")
    (folder / "rabbitmq.conf").write_text(f"""listeners.tcp.1 = 127.0.0.1:{plain}
listeners.ssl.1 = 127.0.0.1:{secure}
ssl_options.certfile = {certificate.pem}
ssl_options.keyfile = {certificate.key}
load_definitions = {folder}/definitions.json
""")
    hosts, rights = ("/", "a/b"), dict.fromkeys(("configure", "write", "read"), ".*")
    definitions = {
        "users": [{"name": USER, "password": PASSWORD, "tags": ""}],
        "vhosts": [{"name": host} for host in hosts],
        "permissions": [{"user": USER, "vhost": host, **rights} for host in hosts],
    }
    (folder / "definitions.json").write_text(json.dumps(definitions))
    environment = {
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": str(mapper),
        "ERL_AFLAGS": "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}",
        "RABBITMQ_NODENAME": "test@localhost",
        "RABBITMQ_DIST_PORT": str(free_port()),
        "RABBITMQ_CONF_ENV_FILE": f"{folder}/none",
        "RABBITMQ_CONFIG_FILE": f"{folder}/rabbitmq.conf",
        "RABBITMQ_ENABLED_PLUGINS_FILE": f"{folder}/plugins",
        "RABBITMQ_MNESIA_BASE": f"{folder}/data",
        "RABBITMQ_LOG_BASE": str(folder),
        "RABBITMQ_LOGS": "-",
        # The script then becomes the broker, whose pid is therefore the one that is killed.
        "RUNNING_UNDER_SYSTEMD": "true",
    }
    with (
        Daemon(folder, ["epmd", "-address", "127.0.0.1", "-port", mapper], [mapper]),
        Daemon(folder, ["/usr/lib/rabbitmq/bin/rabbitmq-server"], [plain, secure], environment) as broker,
    ):
        yield broker


class RabbitQueue:
    """A durable queue behind an exchange of the same name."""

    def __init__(self, broker: Daemon, has_tls: bool = False, host: str = "/", **arguments):
        self.pika, self.broker, self.host = pytest.importorskip("pika"), broker, host
        self.kill, self.start, self.name, self.messages = broker.kill, broker.start, unique("queue"), []
        plain, self.port = broker.ports[0], broker.ports[has_tls]
        self.parameters = self.pika.ConnectionParameters("127.0.0.1", plain, host, self.pika.PlainCredentials(USER, PASSWORD))
        path = host.lstrip("/").replace("/", "%2F")
        self.url = f"amqp{'s' * has_tls}://127.0.0.1:{self.port}/{path}?exchange={self.name}&routing_key=photos"
        with self.channel() as channel:
            channel.exchange_declare(self.name, "topic", durable=True)
            channel.queue_declare(self.name, durable=True, arguments=arguments)
            channel.queue_bind(self.name, self.name, "photos")

    @contextlib.contextmanager
    def channel(self):
        with self.pika.BlockingConnection(self.parameters) as connection:
            yield connection.channel()

    def received(self) -> list:
        with self.channel() as channel:
            while True:
                method, properties, body = channel.basic_get(self.name, auto_ack=True)
                if method is None:
                    return list(self.messages)
                assert (properties.content_type, properties.delivery_mode) == ("application/json", 2)
                self.messages.append(body)


PRODUCE, METADATA, SASL_HANDSHAKE, SASL_AUTHENTICATE = 0, 3, 17, 36
UNSUPPORTED_MECHANISM, AUTHENTICATION_FAILED = 33, 58


class Kafka(contextlib.ExitStack):
    """Three brokers of librdkafka's mock, behind proxies if there is TLS or SASL. The Python package has the mock but no
    calls to steer it. A broker that is killed drops its connections and refuses new ones, and keeps its log."""

    BROKERS, PARTITIONS = (1, 2, 3), range(7)

    def __init__(self, certificate: Certificate | None = None, sasl: str = ""):
        super().__init__()
        self.kafka, self.records = pytest.importorskip("confluent_kafka"), []
        self.library = ctypes.CDLL(self.kafka.cimpl.__file__)
        self.library.rd_kafka_new.restype = self.library.rd_kafka_mock_cluster_new.restype = ctypes.c_void_p
        self.library.rd_kafka_mock_cluster_bootstraps.restype = ctypes.c_char_p
        owner = ctypes.c_void_p(self.library.rd_kafka_new(0, None, None, ctypes.c_size_t(0)))
        self.callback(self.library.rd_kafka_destroy, owner)
        self.cluster = ctypes.c_void_p(self.library.rd_kafka_mock_cluster_new(owner, len(self.BROKERS)))
        self.callback(self.mock, "cluster_destroy")
        self.mock("topic_create", b"events", len(self.PARTITIONS), len(self.BROKERS))
        self.elect(0)
        self.servers = self.mock("cluster_bootstraps").decode()
        ports = [int(server.split(":")[1]) for server in self.servers.split(",")]
        self.proxies = []
        for port in ports if certificate or sasl else []:
            self.proxies.append(self.enter_context(KafkaProxy(port, self.proxies, certificate, sasl)))
        self.port = self.proxies[0].port if self.proxies else ports[0]
        query = f"?sasl={sasl}" if sasl.startswith("scram") else ""
        self.url = f"kafka{'+tls' if certificate else ''}://127.0.0.1:{self.port}/events{query}"

    def mock(self, function: str, *arguments):
        return getattr(self.library, f"rd_kafka_mock_{function}")(self.cluster, *arguments)

    def elect(self, shift: int) -> None:
        for partition in self.PARTITIONS:
            self.mock("partition_set_leader", b"events", partition, self.BROKERS[(partition + shift) % len(self.BROKERS)])

    def refuse_next(self, *codes: int) -> None:
        self.mock("push_request_errors_array", PRODUCE, ctypes.c_size_t(len(codes)), (ctypes.c_int * len(codes))(*codes))

    def kill(self) -> None:
        for broker in self.BROKERS:
            self.mock("broker_set_down", broker)

    def start(self) -> None:
        self.elect(1)
        for broker in self.BROKERS:
            self.mock("broker_set_up", broker)

    def partition_of(self, key: bytes) -> int:
        return self.library.rd_kafka_msg_partitioner_murmur2(
            None, key, ctypes.c_size_t(len(key)), len(self.PARTITIONS), None, None
        )

    def received(self) -> list:
        settings = {"bootstrap.servers": self.servers, "group.id": "test", "enable.auto.commit": False, "fetch.wait.max.ms": 10}
        with contextlib.closing(self.kafka.Consumer(settings | {"check.crcs": True, "enable.partition.eof": True})) as consumer:
            consumer.assign([self.kafka.TopicPartition("events", partition, 0) for partition in self.PARTITIONS])
            self.records, unread = [], set(self.PARTITIONS)
            while unread:
                record = consumer.poll(PATIENCE)
                if record.error():
                    assert record.error().name() == "_PARTITION_EOF", record.error()
                    unread.discard(record.partition())
                else:
                    self.records.append(record)
        return [record.value() for record in self.records]


def sized(content: bytes) -> bytes:
    return struct.pack(">i", len(content)) + content


def read_frame(stream) -> bytes:
    if len(head := stream.read(4)) < 4:
        raise EOFError
    return stream.read(int.from_bytes(head))


class KafkaProxy(InThread, socketserver.ThreadingTCPServer):
    """Adds TLS and SASL to one broker, and names the proxies in place of the brokers."""

    def __init__(self, broker_port: int, proxies: list, certificate: Certificate | None, sasl: str):
        super().__init__(("127.0.0.1", 0), None)
        self.port, self.broker_port, self.proxies = self.server_address[1], broker_port, proxies
        self.certificate, self.sasl, self.knows_password = certificate, sasl, True
        # Questions about the partitions of `events` are answered with those of this topic, whose name is as long.
        self.described_topic = b"events"

    def finish_request(self, request, _):
        with contextlib.suppress(OSError, EOFError):
            client = self.certificate.for_server().wrap_socket(request, server_side=True) if self.certificate else request
            with client, client.makefile("rb") as requests:
                if not self.sasl or SaslExchange(self, client, requests).succeeds():
                    self.relay(client, requests)

    def relay(self, client, requests) -> None:
        with socket.create_connection(("127.0.0.1", self.broker_port)) as broker, broker.makefile("rb") as answers:
            while True:
                request = read_frame(requests)
                topic = self.described_topic if int.from_bytes(request[:2]) == METADATA else b"events"
                broker.sendall(sized(request.replace(b"events", topic)))
                answer = read_frame(answers).replace(topic, b"events")
                for proxy in self.proxies if int.from_bytes(request[:2]) == METADATA else []:
                    answer = answer.replace(*(b"127.0.0.1" + port.to_bytes(4) for port in (proxy.broker_port, proxy.port)))
                client.sendall(sized(answer))


class SaslExchange:
    """The server's side of PLAIN (RFC 4616) and SCRAM (RFC 5802) in Kafka's requests."""

    def __init__(self, proxy: KafkaProxy, client, requests):
        self.proxy, self.client, self.requests = proxy, client, requests

    def receive(self, wanted_key: int, wanted_version: int) -> bytes:
        request = read_frame(self.requests)
        key, version, self.correlation, name_len = struct.unpack_from(">hhih", request)
        if (key, version) != (wanted_key, wanted_version):
            raise EOFError
        return request[10 + name_len :]

    def send(self, code: int, rest: bytes) -> bool:
        self.client.sendall(sized(struct.pack(">ih", self.correlation, code) + rest))
        return code == 0

    def hear(self) -> str:
        return self.receive(SASL_AUTHENTICATE, 0)[4:].decode()

    def say(self, is_right: bool, text: str = "") -> bool:
        return self.send(0 if is_right else AUTHENTICATION_FAILED, struct.pack(">h", -1) + sized(text.encode()))

    def succeeds(self) -> bool:
        offered = len(self.proxy.sasl).to_bytes(2) + self.proxy.sasl.upper().encode()
        code = 0 if self.receive(SASL_HANDSHAKE, 1) == offered else UNSUPPORTED_MECHANISM
        if not self.send(code, struct.pack(">i", 1) + offered):
            return False
        return self.say(self.hear() == f"\0{USER}\0{PASSWORD}") if self.proxy.sasl == "plain" else self.scram()

    def scram(self) -> bool:
        digest, first = f"sha{self.proxy.sasl[-3:]}", self.hear().removeprefix("n,,")
        user, nonce = first.split(",")
        challenge = f"{nonce}server,s={base64.b64encode(b'salt').decode()},i=4096"
        if not self.say(user == "n=" + USER.replace("=", "=3D").replace(",", "=2C"), challenge):
            return False
        last, proof = self.hear().split(",p=")
        salted, told = hashlib.pbkdf2_hmac(digest, PASSWORD.encode(), b"salt", 4096), f"{first},{challenge},{last}".encode()
        client_key, server_key = (hmac.digest(salted, name, digest) for name in (b"Client Key", b"Server Key"))
        signature = hmac.digest(hashlib.new(digest, client_key).digest(), told, digest)
        is_proved = base64.b64decode(proof) == bytes(one ^ other for one, other in zip(client_key, signature))
        own = hmac.digest(server_key if self.proxy.knows_password else b"guess", told, digest)
        return self.say(is_proved and last == f"c=biws,{nonce}server", f"v={base64.b64encode(own).decode()}")
