"""`bixi dev --ports`: the range from which a new cluster takes its ports."""

import json
import subprocess

import pytest

from harness import MY_DEV_PORTS, Cluster, program

FIRST = int(MY_DEV_PORTS.split("-")[0])


def test_all_ports_are_in_the_range(tmp_path):
    cluster = Cluster(tmp_path / "dev", meta=1, chunk=1, redundancy="copies:1", extra=("--ports", f"{FIRST}-{FIRST + 19}"))
    try:
        cluster.start()
        processes = json.loads((cluster.directory / "dev.json").read_text())["processes"]
        ports = [int(one[key].rsplit(":", 1)[1]) for one in processes for key in ("listen", "admin", "nbd") if one.get(key)]
        assert len(set(ports)) == 5 and all(FIRST <= port < FIRST + 20 for port in ports), ports
    finally:
        cluster.stop()


@pytest.mark.parametrize(
    "ports, said",
    [
        pytest.param(f"{FIRST}-{FIRST + 1}", b"too few ports", id="too few"),
        *((ports, b"two ports") for ports in ("24000", "2-1", "0-9", "1-65536", "a-b")),
    ],
)
def test_a_range_that_cannot_serve_is_refused(tmp_path, ports, said):
    done = subprocess.run([program(), "dev", "--data", tmp_path / "dev", "--ports", ports], check=False, capture_output=True, timeout=60)
    assert done.returncode != 0 and said in done.stderr, done
