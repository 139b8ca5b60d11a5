"""A processor that errs in parity now and then: it is noticed before the parity is stored, logged and counted, and what
any disk lacks later is rebuilt right."""

import urllib.request

from harness import Cluster, noise

SIZE = 3_000_000


def test_wrong_parity_is_recomputed(tmp_path):
    environment = {"BIXI_TEST_WRONG_PARITY": "1"}
    cluster = Cluster(tmp_path / "parity", meta=1, chunk=3, redundancy="ec:2+1", environment=environment).start()
    try:
        client = cluster.client()
        client.create_bucket(Bucket="parity")
        keys = [f"k{number}" for number in range(12)]
        for key in keys:
            client.put_object(Bucket="parity", Key=key, Body=noise(key, SIZE))
        with urllib.request.urlopen(f"http://{cluster.description['admin']}/metrics", timeout=10) as answer:
            lines = answer.read().decode().splitlines()
        wrong = sum(float(line.split()[-1]) for line in lines if line.startswith("bixi_parity_wrong_total"))
        assert wrong >= 4, wrong
        assert "parity came out wrong" in (cluster.directory / "s3.log").read_text()
        # Each disk in turn is missing, so that all parity is used.
        for name in ("chunk-1", "chunk-2", "chunk-3"):
            cluster.kill(name)
            # It remembers what it has read.
            cluster.kill("s3")
            cluster.restart("s3")
            for key in keys:
                body = client.get_object(Bucket="parity", Key=key)["Body"].read()
                assert body == noise(key, SIZE), f"wrong bytes served: {key} without {name}"
            cluster.restart(name)
            cluster.wait_whole()
        print(f"parity came out wrong {wrong:.0f} times")
    finally:
        cluster.stop()
