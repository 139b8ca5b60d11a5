"""Processes speak to each other by mutual TLS only; certificates and their authority are exchanged while they run."""

import json
import re
import socket
import ssl
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import Cluster, is_ready, program, wait_for
from nbd import Nbd
from test_nodes import Load, Node, check, joined, told, voters


def internal_address(cluster: Cluster, name: str) -> tuple:
    spec = json.loads((cluster.data(name) / "process.json").read_text())
    host, port = spec["listen"].rsplit(":", 1)
    return host, int(port)


def authority_seen_at(address: tuple) -> bytes:
    """The certificate that a process shows to any client."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with socket.create_connection(address, timeout=10) as raw, context.wrap_socket(raw) as inside:
        return inside.getpeercert(binary_form=True)


@pytest.mark.long
def test_certificates(tmp_path):
    data = tmp_path / "cluster"
    cluster = Cluster(data).start()
    failures, stop, stored = [], threading.Event(), []

    def work():
        client = cluster.client()
        while not stop.is_set():
            key = f"k{len(stored)}"
            try:
                client.put_object(Bucket="bucket", Key=key, Body=key.encode() * 5000)
                assert client.get_object(Bucket="bucket", Key=key)["Body"].read() == key.encode() * 5000
                stored.append(key)
            except Exception as error:  # whatever the client says is the finding
                failures.append(error)

    try:
        cluster.client().create_bucket(Bucket="bucket")
        # The internal ports answer neither plain bytes nor a client without a certificate.
        for name in ("meta-1", "chunk-1"):
            address = internal_address(cluster, name)
            with socket.create_connection(address, timeout=10) as stranger:
                stranger.sendall(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
                assert b"HTTP" not in stranger.recv(4096)
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            try:
                with socket.create_connection(address, timeout=10) as raw, context.wrap_socket(raw) as inside:
                    inside.sendall(b"x" * 200)
                    assert inside.recv(4096) == b"", "a client without a certificate was answered"
            except (ssl.SSLError, ConnectionResetError, BrokenPipeError):
                pass
        for name in ("authority.json", "meta-1/tls.json", "s3/tls.json"):
            assert (data / name).stat().st_mode & 0o077 == 0, f"{name} can be read by others"

        worker = threading.Thread(target=work)
        worker.start()
        address = internal_address(cluster, "chunk-1")
        before = authority_seen_at(address)
        dry = subprocess.run([program(), "cluster", "rotate-certificates", "--data", data, "--dry-run"], capture_output=True)
        assert dry.returncode == 8, dry.stderr
        done = subprocess.run(
            [program(), "cluster", "rotate-certificates", "--data", data, "--authority"], capture_output=True, timeout=120
        )
        assert done.returncode == 0, done.stderr
        wait_for("chunk-1 shows its new certificate", lambda: authority_seen_at(address) != before, pause=0.5)
        time.sleep(6)  # the last step, forgetting the old authority, is taken over too
        count = len(stored)
        wait_for("more is stored, or refused", lambda: failures or len(stored) >= count + 10)
        stop.set()
        worker.join()
        assert not failures, failures[:3]
        # A process that starts now finds its place with the new certificates.
        cluster.kill("chunk-1")
        cluster.restart("chunk-1")
        client = cluster.client()
        for key in stored[:: max(1, len(stored) // 50)]:
            assert client.get_object(Bucket="bucket", Key=key)["Body"].read() == key.encode() * 5000
        # One that lost its certificates says so and does not run in the clear.
        cluster.kill("chunk-2")
        (data / "chunk-2" / "tls.json").rename(data / "chunk-2" / "elsewhere")
        lost = subprocess.run(cluster.described("chunk-2")["argv"], capture_output=True, timeout=30)
        assert lost.returncode == 1
        assert re.search(rb"tls\.json is missing", lost.stderr + lost.stdout), lost
    finally:
        stop.set()
        cluster.stop()


def is_let_in(address: str, certs: dict, folder) -> bool:
    """Whether a node answers a client that presents these certificates."""
    files = {name: folder / name for name in ("certificate", "key")}
    for name, path in files.items():
        path.write_text(certs[name])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(files["certificate"], files["key"])
    host, port = address.rsplit(":", 1)
    with socket.create_connection((host, int(port)), timeout=10) as raw:
        try:
            with context.wrap_socket(raw) as inside:
                inside.settimeout(2)
                # A rejected client gets an alert; an accepted one receives nothing until it sends.
                return inside.recv(1) != b""
        except TimeoutError:
            return True
        except OSError:
            return False


@pytest.mark.long
def test_the_authority_of_a_cluster_is_exchanged_while_it_works(tmp_path):
    nodes = [Node(tmp_path, name) for name in "abc"]
    first, second, third = nodes
    host = None
    try:
        joined(nodes)
        wait_for("metadata is on three nodes", lambda: voters(first) == 3)
        first.client().create_bucket(Bucket="bucket")
        told(first, "cluster", "set-redundancy", "copies:3", "--yes")
        make = ["volume", "create", "v", "--size", "64M", "--redundancy", "copies:3"]
        wait_for("a volume can be made", lambda: first.command(*make).returncode == 0)
        socket_path = tmp_path / "v.sock"
        environment = {**first.environment, "BIXI_ADMIN_ADDR": first.admin, "BIXI_CREDENTIALS": str(first.credentials_path)}
        log = tmp_path / "attach.log"
        with open(log, "wb") as out:
            argv = [program(), "volume", "attach", "v", "--nbd-unix", str(socket_path)]
            host = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=out, stderr=out, env=environment)
        wait_for("it is attached", lambda: "ready" in log.read_text().splitlines())
        client = Nbd(f"unix:{socket_path}").go("v")
        client.write(0, b"before")
        stolen = json.loads((second.dirs[0] / "tls.json").read_text())
        token = told(first, "cluster", "token").strip()
        assert is_let_in(first.internal, stolen, tmp_path)

        dry = first.command("cluster", "rotate-certificates", "--authority", "--dry-run", text=True)
        assert dry.returncode == 8 and "3 nodes" in dry.stdout, dry
        # Nothing is begun while a node does not answer, and all goes on.
        third.kill()
        refused = first.command("cluster", "rotate-certificates", "--authority", text=True)
        assert refused.returncode == 4 and third.internal in refused.stderr, refused
        third.start()
        wait_for("it votes again", lambda: first.status()["meta"]["answering"] == 3)
        load = Load(second)
        told(first, "cluster", "rotate-certificates", "--authority")
        check(third, load.end())
        assert load.acked

        for node in nodes:
            assert not is_let_in(node.internal, stolen, tmp_path), f"{node.name} lets in who shows a certificate of the old authority"
            held = json.loads((node.dirs[0] / "tls.json").read_text())
            assert held["authorities"] == json.loads((node.dirs[0] / "authority.json").read_text())["certificate"]
            assert is_let_in(first.internal, held, tmp_path)
        late = Node(tmp_path, "d")
        argv = ["cluster", "join", "-", str(late.dirs[0]), "--internal-addr", late.internal, "--name", "d"]
        told_so = subprocess.run([program(), *argv], input=token, capture_output=True, text=True, timeout=60)
        assert told_so.returncode != 0, "an old token lets a node in"
        # A restarted node finds the others, and so does a host that has the volume attached.
        for node in nodes:
            assert node.stop() == 0
            node.start()
        client.write(8, b"after")
        assert client.read(0, 13) == b"before\0\0after"
        client.disconnect()
        check(first, load.acked)
        nodes.append(late)
        late.join(second)
        late.start()
        check(late, load.acked[:5])
    finally:
        if host:
            host.terminate()
            host.wait(60)
        for node in nodes:
            node.kill()


# An exchange that was given up is forgotten only after a minute.
@pytest.mark.long
def test_an_exchange_of_the_authority_that_was_cut_short_is_made_good(tmp_path):
    nodes = [Node(tmp_path, name) for name in "abc"]
    first, second, third = nodes
    try:
        joined(nodes)
        wait_for("metadata is on three nodes", lambda: voters(first) == 3)
        first.client().create_bucket(Bucket="bucket")
        told(first, "cluster", "set-redundancy", "copies:3", "--yes")
        # Once while all trust two, and once while all show certificates of the new one.
        for after in (5, 15):
            with ThreadPoolExecutor() as pool:
                exchange = pool.submit(first.command, "cluster", "rotate-certificates", "--authority")
                time.sleep(after)
                third.kill()
                assert exchange.result().returncode == 4
            second.kill()
            for node in (second, third):
                node.start()
            wait_for("all answer", lambda: first.status()["meta"]["answering"] == 3)
            first.client(attempts=8).put_object(Bucket="bucket", Key=str(after), Body=b"all trust each other")
            again = lambda: first.command("cluster", "rotate-certificates", "--authority").returncode == 0
            wait_for("the command can be given again", again, patience=150, pause=5)
        held = [json.loads((node.dirs[0] / "tls.json").read_text())["authorities"] for node in nodes]
        assert held[0] == held[1] == held[2] and held[0].count("BEGIN") == 1
        for node in nodes:
            assert node.stop() == 0
        for node in nodes:
            node.launch()
        for node in nodes:
            wait_for("it finds the others", lambda: is_ready(node.admin))
        assert third.client(attempts=8).get_object(Bucket="bucket", Key="15")["Body"].read() == b"all trust each other"
    finally:
        for node in nodes:
            node.kill()
