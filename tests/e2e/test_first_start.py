"""A server in a compose file: the root user's key from the environment or from files, and buckets made at the start."""

import subprocess

import pytest

from harness import Access, Server, boto3_client

NAME, SECRET = "BIXI_ROOT_ACCESS_KEY", "BIXI_ROOT_SECRET_KEY"


def bucket_names(server: Server, name: str, secret: str) -> list:
    s3 = boto3_client(Access(server.endpoint, name, secret))
    return [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]]


def failed_start(server: Server, **variables) -> subprocess.CompletedProcess:
    environment = {**server.environment, **variables}
    return subprocess.run(server.argv(), env=environment, capture_output=True, text=True, timeout=120, check=False)


def test_given_key_and_buckets_are_there_when_the_server_is_ready(tmp_path):
    variables = {NAME: "adm", SECRET: "first-secret"}
    server = Server(tmp_path, dirs=1, extra=("--bucket", "one", "--bucket", "two"), environment=variables)
    try:
        server.start()
        assert bucket_names(server, "adm", "first-secret") == ["one", "two"]
        server.client().put_object(Bucket="one", Key="kept", Body=b"kept")
        assert server.stop() == 0

        done = failed_start(server, **{SECRET: "other-secret"})
        assert done.returncode != 0 and "set at the first start" in done.stderr
        assert "-secret" not in done.stdout + done.stderr

        del server.environment[NAME], server.environment[SECRET]
        server.credentials_path.unlink()
        server.start()
        assert server.credentials() == {"access_key": "adm", "secret_key": "first-secret"}
        assert server.client().get_object(Bucket="one", Key="kept")["Body"].read() == b"kept"
        assert server.stop() == 0
    finally:
        server.kill()
    assert "first-secret" not in server.log.read_text()


def test_key_comes_from_files_and_stays_text_in_a_shell(tmp_path):
    secret = "it's $HOME & \\ #1 "
    (tmp_path / "name").write_bytes(b"me@example.com\n")
    (tmp_path / "secret").write_bytes(secret.encode() + b"\r\n")
    files = {f"{NAME}_FILE": str(tmp_path / "name"), f"{SECRET}_FILE": str(tmp_path / "secret")}
    server = Server(tmp_path, dirs=1, environment={**files, "BIXI_BUCKETS": "one, two"})
    try:
        server.start()
        assert bucket_names(server, "me@example.com", secret) == ["one", "two"]
        assert server.command("key", "list").returncode == 0
    finally:
        server.kill()
    script = '. "$0"; printf %s "$secret_key"'
    assert subprocess.check_output(["sh", "-c", script, server.credentials_path], text=True) == secret


@pytest.mark.parametrize(
    "variables, said",
    [
        ({NAME: "admin"}, "both"),
        ({NAME: "ad", SECRET: "long enough"}, "3 to 128"),
        ({NAME: "ad/min", SECRET: "long enough"}, "3 to 128"),
        ({NAME: "admin", SECRET: "1234567"}, "8 to 256"),
        ({NAME: "admin", SECRET: ""}, "8 to 256"),
        ({NAME: "admin", f"{SECRET}_FILE": "/dev/zero"}, "one line"),
        ({NAME: "admin", f"{SECRET}_FILE": "absent"}, "cannot read"),
        ({NAME: "admin", SECRET: "long enough", f"{SECRET}_FILE": "absent"}, "not both"),
        ({"BIXI_BUCKETS": "Not_A_Bucket"}, "--bucket"),
    ],
)
def test_bad_variables_are_refused_before_a_directory_is_made(tmp_path, variables, said):
    server = Server(tmp_path, dirs=1)
    done = failed_start(server, **variables)
    assert done.returncode == 2 and said in done.stderr
    assert not server.dirs[0].exists()
