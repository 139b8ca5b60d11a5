"""The alert rules, runbooks, Grafana board and list of metrics agree with a running server."""

import contextlib
import json
import pathlib
import re
import subprocess

import pytest
import requests
import yaml

from harness import Server, free_port, noise, target_dir, wait_for
from nbd import Nbd
from signs import Admin, running

ROOT = pathlib.Path(__file__).parents[2]
DEPLOY = ROOT / "deploy/monitoring"
RULES = yaml.safe_load((DEPLOY / "alerts.yml").read_text())["groups"][0]["rules"]
BOARD = json.loads((DEPLOY / "grafana.json").read_text())
QUERIES = [target["expr"] for panel in BOARD["panels"] for target in panel.get("targets", [])]
# For the rules that follow no finding: series, each with its values in health and in trouble.
SERIES = {
    "BixiScrapeFailing": [('up{job="bixi"}', "1+0", "0+0")],
    "BixiNearlyFull": [("bixi_cluster_free_bytes", "11+0", "9+0"), ("bixi_cluster_capacity_bytes", "100+0", "100+0")],
    "BixiS3Errors": [('bixi_s3_requests_total{status="503"}', "0+4", "0+6"), ('bixi_s3_requests_total{status="200"}', "0+96", "0+94")],
    "BixiFrequentElections": [("bixi_raft_term", "7+0", "7+1")],
    "BixiDamageFound": [("bixi_rot_found_total", "3+0", "3+1")],
}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """With an object, an attached volume, and a directory whose name needs escaping."""
    folder, nbd = tmp_path_factory.mktemp("server"), f"127.0.0.1:{free_port()}"
    with running(Server(folder, [folder / 'a "disk\\'], ("--nbd-addr", nbd, "--bucket", "bucket"))) as server:
        s3, admin = server.client(), Admin(server)
        s3.put_object(Bucket="bucket", Key="key", Body=noise("metrics", 100_000))
        admin("volumes", {"name": "disk", "size": 1 << 20})
        with contextlib.closing(Nbd(nbd).go("disk")) as volume:
            volume.write(0, b"x" * 4096)
            admin.until("overview", lambda overview: s3.list_buckets() and overview["rates"]["s3"]["requests"])
            yield server


@pytest.fixture(scope="module")
def page(server) -> str:
    """A scrape that has not given up on the leader, as it may on a loaded machine."""
    admin = Admin(server)
    return wait_for("a whole scrape", lambda: "bixi_bucket_" in (text := admin.metrics()) and "bixi_cluster_" in text and text)


@pytest.fixture(scope="module")
def tools() -> pathlib.Path:
    folder = target_dir() / "prometheus"
    subprocess.run([ROOT / "tests/prometheus.sh", folder], check=True)
    return folder / "usr/bin"


def test_every_metric_that_is_named_exists_and_every_one_is_documented(page):
    named = set(re.findall(r"bixi_\w+", "".join(path.read_text() for path in [*DEPLOY.iterdir(), *ROOT.glob("docs/runbooks/*")])))
    families = re.findall(r"^# TYPE (\w+)", page, re.MULTILINE)
    assert named - set(families) - set(re.findall(r"^\w+", page, re.MULTILINE)) == set()
    assert sorted(families) == sorted(re.findall(r"^\| `(bixi_\w+)`", (ROOT / "docs/reference/metrics.md").read_text(), re.MULTILINE))
    assert 'bixi_volume_request_duration_seconds_count{operation="write"} 1\n' in page


def test_every_finding_has_an_alert_in_its_words_and_every_alert_a_runbook(page):
    sentences = json.loads((ROOT / "lib/i18n/sentences.json").read_text())
    titles = {code: sentences[f"finding.{code}.title"]["en"] for code in re.findall(r'bixi_findings\{code="(\w+)"', page)}
    assert titles == {code: rule["annotations"]["summary"] for rule in RULES for code in re.findall(r'code="(\w+)"', rule["expr"])}
    for rule in RULES:
        runbook = (ROOT / rule["annotations"]["runbook"]).read_text()
        assert runbook.startswith(f"# {rule['alert']}\n") and rule["annotations"]["summary"] in runbook


def rule_test(rule: dict, fires: bool) -> dict:
    series = SERIES.get(rule["alert"]) or [(re.search(r"bixi_finding\{.*\}", rule["expr"])[0], "_", "1+0")]
    firing = [{"labels": f'{{alertname="{rule["alert"]}"}}', "value": 1}] if fires else []
    return {
        "interval": "1m",
        "input_series": [{"series": name, "values": f"{values[fires]}x400"} for name, *values in series],
        "promql_expr_test": [{"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "390m", "exp_samples": firing}],
    }


@pytest.mark.long
def test_promtool_accepts_the_metrics_and_each_alert_fires_only_in_trouble(tools, page, tmp_path):
    tests = [rule_test(rule, fires) for rule in RULES for fires in (False, True)]
    (tmp_path / "tests.yml").write_text(yaml.safe_dump({"rule_files": [str(DEPLOY / "alerts.yml")], "evaluation_interval": "10m", "tests": tests}))
    for argv in (["check", "metrics"], ["check", "config", DEPLOY / "prometheus.yml"], ["test", "rules", tmp_path / "tests.yml"]):
        subprocess.run([tools / "promtool", *argv], input=page, text=True, check=True)


@pytest.mark.long
def test_prometheus_has_data_for_every_panel(tools, server, tmp_path):
    config = (DEPLOY / "prometheus.yml").read_text().replace("127.0.0.1:9001", server.admin).replace("15s", "1s")
    (tmp_path / "prometheus.yml").write_text(config.replace("alerts.yml", str(DEPLOY / "alerts.yml")))
    address, s3, session = f"127.0.0.1:{free_port()}", server.client(), requests.Session()
    session.trust_env = False

    def ask(path: str, **parameters) -> dict:
        s3.list_buckets()
        with contextlib.suppress(requests.ConnectionError, requests.JSONDecodeError):
            return session.get(f"http://{address}/api/v1/{path}", params=parameters, timeout=60).json()["data"]
        return {}

    flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={address}"]
    with subprocess.Popen([tools / "prometheus", *flags], cwd=tmp_path) as prometheus:
        try:
            for query in QUERIES:
                # A healthy server has no finding, but has their counts.
                filled = query.replace("$job", "bixi").replace("$__rate_interval", "1m").replace("finding{", "findings{")
                wait_for(filled, lambda filled=filled: ask("query", query=filled).get("result"), pause=0.5)
            assert [rule["health"] for rule in ask("rules")["groups"][0]["rules"]] == ["ok"] * len(RULES)
        finally:
            prometheus.kill()


def leaves(value, path: tuple = ()) -> set:
    if not isinstance(value, (dict, list)):
        return {(*path, value)}
    return {leaf for key, one in (value.items() if isinstance(value, dict) else enumerate(value)) for leaf in leaves(one, (*path, key))}


@pytest.mark.long
def test_the_models_of_grafana_know_every_field_of_the_board():
    models, encoder, plugins = (
        pytest.importorskip(f"grafana_foundation_sdk.{name}") for name in ("models.dashboard", "cog.encoder", "cog.plugins")
    )
    plugins.register_default_plugins()
    understood = json.loads(encoder.JSONEncoder().encode(models.Dashboard.from_json(BOARD)))
    assert leaves(BOARD) - leaves(understood) == set()
