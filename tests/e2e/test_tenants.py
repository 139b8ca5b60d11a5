"""Accounts own volumes and trees: what each key reaches, and which hosts and ports do."""

import hmac
import json
import pathlib
import subprocess
import uuid

import pytest

import harness
import nfs
from identities import Principal, new_account, policy, statement, unique
from mounts import Tree
from nbd import LIST, Nbd, NbdError
from tenants import Caller

OPENAPI = json.loads((pathlib.Path(__file__).parents[2] / "docs/openapi.json").read_text())
OPERATIONS = {f"{method.upper()} {path}": one for path, methods in OPENAPI["paths"].items() for method, one in methods.items()}
MIB = 1 << 20
NOT_FOUND, DENIED = 3, 5
SECRET = b"canary, ".ljust(4096)
CREATING = {"POST /v1/volumes", "POST /v1/trees", "POST /v1/trees/provisioned/create"}
DIRECT = {"POST /v1/trees/credentials", "POST /v1/volumes/door"}


def new_server(folder, *flags: str) -> nfs.NfsServer:
    nbd = f"127.0.0.1:{harness.free_port()}"
    server = nfs.NfsServer(folder, "--nbd-addr", nbd, "--internal-addr", f"127.0.0.1:{harness.free_port()}", *flags, dirs=1)
    server.nbd = nbd
    return server


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with new_server(tmp_path_factory.mktemp("server")) as server:
        yield server


@pytest.fixture(scope="module")
def root(server):
    return Caller(server, Principal(server.access, "root"))


@pytest.fixture
def anna(server):
    return Caller(server, new_account(server))


@pytest.fixture
def bob(server):
    return Caller(server, new_account(server))


def actions(route: str) -> list:
    """The actions that allow a route; `root` if only the operator may call it."""
    return [action for one in OPERATIONS[route].get("security", []) for action in one["sigv4"]]


def request(route: str, values: dict) -> tuple:
    """A well-formed request. Its text fields have these values, and its numbers are 4096."""
    content = OPERATIONS[route].get("requestBody", {}).get("content", {})
    if "application/json" not in content:
        return route.format(**values, start=0, access_key="none"), bytes(4096) if content else b""
    schema = content["application/json"]["schema"]
    schema = OPENAPI["components"]["schemas"][schema["$ref"].rsplit("/", 1)[1]] if "$ref" in schema else schema
    fields = {name: schema["properties"][name].get("type") for name in schema.get("required", [])}
    if route == "POST /v1/volumes/groups":
        return route, {"name": values["name"], "volumes": [values["name"]]}
    if route == "POST /v1/exports":
        return route, {"volume": values["name"], "from": ["127.0.0.1"]}
    if route == "POST /v1/usage/report":
        return route, {"from_ms": 0, "account": values["account"]}
    if route == "POST /v1/trees/provisioned/create":
        return route, {"bucket": values["claimed"], "bytes": 4096, "request": ""}
    return route, {name: values.get(name, "text") if kind == "string" else kind == "boolean" or 4096 for name, kind in fields.items()}


def furnish(owner: Caller) -> dict:
    """Gives an account a volume with a snapshot, one in the trash, a tree and an export. Returns the fields that name them."""
    volume, trashed, tree = unique("disk"), unique("gone"), owner.new_tree()
    for name in (volume, trashed):
        owner.bixi("volume", "create", name, "--size", "1M")
    owner.write(volume, SECRET)
    owner.bixi("volume", "snapshot", f"{volume}@one")
    owner.bixi("volume", "delete", trashed, "--yes")
    owner.principal.s3.put_object(Bucket=tree, Key="dir/file", Body=SECRET)
    owner.bixi("fs", "snapshots", tree, "--take", "one")
    export = owner.bixi("export", "create", "--tree", f"{tree}/dir", "--from", "127.0.0.1")["id"]
    others = {"account": owner.name, "claimed": f"csi-{uuid.uuid4().hex}", "claim": "shop/db"}
    assert owner.send(*request("POST /v1/trees/provisioned/create", others)).status == 200
    return others | {"export": export, "name": volume, "from": volume, "volume": trashed, "bucket": tree, "snapshot": "one", "path": "dir"}


def state(owner: Caller, names: dict) -> list:
    volume = owner.bixi("volume", "status", names["name"])
    return [
        [volume[key] for key in ("size", "qos")] + [one["name"] for one in volume["snapshots"]],
        (owner.volumes(), owner.bixi("export", "list")),
        json.loads(owner.send("GET /v1/volumes/trash").body),
        json.loads(owner.send("POST /v1/trees/status", {"bucket": names["bucket"]}).body),
        owner.bixi("fs", "usage", f"{names['bucket']}/dir"),
        owner.read(names["name"], len(SECRET)),
    ]


@pytest.mark.parametrize("owner", ["anna", "root"])
def test_no_route_reaches_what_another_account_owns(owner, root, anna, bob):
    owner = root if owner == "root" else anna
    names = furnish(owner)
    before = state(owner, names)
    trashed_id = next(row["id"] for row in before[2]["volumes"] if row["name"] == names["volume"])
    in_account = {field: f"{owner.name}/{names[field]}" for field in ("name", "from", "volume")}
    upward = {field: f"{bob.name}/../{name}" for field, name in in_account.items()}
    admin = bob.new_user(statement("*"))
    for route in OPERATIONS:
        for values in (names, names | in_account, names | upward, names | {"volume": trashed_id}):
            sent = request(route, values)
            assert bob.send(*sent, sign=False).status == (403 if " /v1/" in route else 200), route
            creates_its_own = route == "POST /v1/volumes" and "/" not in values["name"]
            for stranger in (bob, admin) if " /v1/" in route and not creates_its_own else ():
                answer = stranger.send(*sent)
                if actions(route) == ["root"] or route in DIRECT:
                    assert answer.status == 403, (sent, answer)
                elif route in CREATING:
                    assert answer.status in (403, 409), (sent, answer)
                elif actions(route) and sent[1]:
                    assert answer.status == 404 or (route, answer.status) == ("POST /v1/volumes/clone", 403), (sent, answer)
                elif answer.status == 200:
                    assert not [
                        word for word in (names["name"], names["volume"], names["bucket"], names["claimed"]) if word in answer.body.decode()
                    ]
                assert b"canary" not in answer.body
    assert state(owner, names) == before and bob.volumes() == []


def test_what_another_account_owns_gets_the_answer_of_what_does_not_exist(anna, bob):
    names = furnish(anna)
    names |= {field: f"{anna.name}/{names[field]}" for field in ("name", "from", "volume")}
    missing = names | {field: names[field][:-1] + "x" for field in ("name", "from", "volume", "bucket", "export")}
    for route in OPERATIONS.keys() - CREATING:
        if actions(route) and request(route, names)[1]:
            there, absent = (json.loads(bob.send(*request(route, values)).body)["error"] for values in (names, missing))
            for field in ("name", "volume", "bucket"):
                absent["message"] = absent["message"].replace(missing[field], names[field])
            assert (there["code"], there["message"]) == (absent["code"], absent["message"]), route


def test_each_route_needs_its_action_and_no_other(anna):
    for route in sorted(OPERATIONS.keys() - DIRECT):
        if actions(route) and actions(route) != ["root"]:
            action, sent = actions(route)[0], request(route, furnish(anna) | {"to": "renamed"})
            needed = [action, *["bixi:ReadVolume"] * route.endswith("/clone")]
            for statements in ([statement("s3:*")], [statement("bixi:*"), statement(action, effect="Deny")]):
                assert anna.new_user(*statements).send(*sent).status == 403, route
            answer = anna.new_user(statement(needed)).send(*sent)
            assert answer.status in (200, 400, 404, 409), (route, answer)


def test_two_accounts_use_the_same_name_and_the_operator_sees_both(root, anna, bob):
    for tenant in (anna, bob):
        assert tenant.bixi("volume", "create", "db", "--size", "1M", "--encrypt")["name"] == "db"
        tenant.write("db", tenant.name.encode().ljust(512))
    assert anna.volumes() == bob.volumes() == ["db"]
    assert {f"{anna.name}/db", f"{bob.name}/db"} <= set(root.volumes())
    for tenant in (anna, bob):
        assert tenant.read("db", 512) == root.read(f"{tenant.name}/db", 512) == tenant.name.encode().ljust(512)
    root.refused(NOT_FOUND, "volume", "status", "db")
    assert "no such account" in root.refused(1, "volume", "create", "nobody/db", "--size", "1M")


def test_a_tenant_takes_a_volume_through_its_life(anna, tmp_path):
    (tmp_path / "image").write_bytes(image := harness.noise("image", MIB))
    for line in (
        f"import {tmp_path}/image db",
        "snapshot db@one",
        "clone db@one copy",
        "resize copy --size 2M",
        "qos copy --iops 5000",
        "rollback db@one --yes",
        "rename copy twin",
        "delete twin --yes",
        "restore twin",
        "snapshot twin@two",
    ):
        anna.bixi("volume", *line.split())
    assert anna.bixi("volume", "status", "twin")["cloned_from"] == "db@one"
    assert anna.command("volume", "export", "twin@two", "-o", tmp_path / "exported").returncode == 0
    assert (tmp_path / "exported").read_bytes() == image + bytes(MIB)


def test_the_operator_hands_a_volume_or_a_clone_to_a_tenant(root, anna):
    image = unique("image")
    root.bixi("volume", "create", image, "--size", "1M")
    root.write(image, SECRET)
    root.bixi("volume", "snapshot", f"{image}@one")
    root.bixi("volume", "clone", f"{image}@one", f"{anna.name}/vm")
    assert anna.read("vm", len(SECRET)) == SECRET and image not in json.dumps(anna.bixi("volume", "status", "vm"))
    anna.refused(DENIED, "volume", "rename", "vm", "root/vm")
    root.bixi("volume", "rename", image, f"{anna.name}/image")
    assert anna.volumes() == ["image", "vm"]


def test_policies_select_volumes_by_name_and_a_clone_must_read_its_source(anna):
    for name in ("dev-a", "prod"):
        anna.bixi("volume", "create", name, "--size", "1M")
        anna.bixi("volume", "snapshot", f"{name}@one")
    arn = f"arn:aws:bixi:::volume/{anna.name}"
    developer = anna.new_user(statement("bixi:*", f"{arn}/dev-*"), statement("bixi:PurgeVolume", effect="Deny"))
    assert developer.volumes() == ["dev-a"]
    developer.bixi("volume", "clone", "dev-a@one", "dev-b")
    assert f"bixi:ReadVolume on {arn}/prod" in developer.refused(DENIED, "volume", "clone", "prod@one", "dev-c")
    for line in ("rename prod dev-c", "rename dev-b other", "delete prod@one --yes", "delete dev-b --yes --keep-days 0"):
        developer.refused(DENIED, "volume", *line.split())
    developer.bixi("volume", "delete", "dev-b", "--yes")
    developer.refused(DENIED, "volume", "restore", "dev-b", "--as", "other")
    anna.principal.entitle(developer.principal, statement("bixi:*", Condition={"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}))
    developer.refused(DENIED, "volume", "status", "dev-a")


def test_a_session_has_only_what_its_policy_leaves(server, anna):
    anna.bixi("volume", "create", "db", "--size", "1M")
    trust = policy(statement("sts:AssumeRole", None, Principal={"AWS": anna.principal.arn}))
    role = anna.principal.iam.create_role(RoleName="job", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    anna.principal.iam.put_role_policy(RoleName="job", PolicyName="own", PolicyDocument=policy(statement("bixi:*")))
    user = anna.principal.new_user(statement("sts:AssumeRole"))
    narrow = policy(statement(["bixi:ListVolumes", "bixi:TakeSnapshot"]))
    session = Caller(server, user.holder(user.sts.assume_role(RoleArn=role, RoleSessionName="job", Policy=narrow)["Credentials"]))
    session.bixi("volume", "snapshot", "db@nightly")
    session.refused(DENIED, "volume", "delete", "db@nightly", "--yes")
    anna.principal.iam.delete_role_policy(RoleName="job", PolicyName="own")
    session.refused(DENIED, "volume", "list")


def test_a_tenant_manages_its_tree_without_a_mount(anna):
    tree, s3 = anna.new_tree(), anna.principal.s3
    s3.put_object(Bucket=tree, Key="dir/file", Body=b"old")
    anna.bixi("fs", "snapshots", tree, "--take", "one")
    anna.bixi("fs", "snapshots", tree, "--every", "1h", "--keep", "2")
    anna.bixi("fs", "rm", f"{tree}/dir")
    assert s3.list_objects_v2(Bucket=tree)["KeyCount"] == 0
    anna.bixi("fs", "restore", f"{tree}/dir", "--from", "one")
    assert s3.get_object(Bucket=tree, Key="dir/file")["Body"].read() == b"old"
    anna.bixi("fs", "quota", f"{tree}/dir", "--bytes", "1M")
    usage = anna.bixi("fs", "usage", f"{tree}/dir")
    assert (usage["bytes"], usage["files"], usage["quota_bytes"]) == (3, 1, MIB)
    anna.bixi("fs", "snapshots", tree, "--delete", "one")
    anna.refused(NOT_FOUND, "fs", "restore", f"{tree}/dir", "--from", "one")


def test_a_host_needs_no_root_key_but_a_policy_of_the_root_account_that_names_the_action(server, root, anna, tmp_path):
    on_volumes = statement("bixi:*", "arn:aws:bixi:::volume/root/*")
    for stranger in (anna, anna.new_user(statement("bixi:ConnectDirect")), root.new_user(statement("*"), on_volumes)):
        for route in DIRECT:
            answer = stranger.send(route, {"host": "host"})
            assert answer.status == 403 and b"bixi:ConnectDirect" in answer.body
    host = root.new_user(statement("bixi:ConnectDirect"))
    anna.bixi("volume", "create", "db", "--size", "1M")
    with Tree(server) as tree:
        as_host = tree.environment() | {"BIXI_CREDENTIALS": str(host.credentials_path)}
        tree.environment = lambda: as_host
        (tree.mount().path / "file").write_bytes(SECRET)
        assert server.client().get_object(Bucket=tree.name, Key="file")["Body"].read() == SECRET
    argv = [harness.program(), "volume", "attach", f"{anna.name}/db", "--nbd-unix", tmp_path / "nbd"]
    with subprocess.Popen(argv, env=as_host) as attach:
        try:
            harness.wait_for("the socket", lambda: (tmp_path / "nbd").exists() or attach.poll() is not None)
            Nbd(f"unix:{tmp_path}/nbd").go("").write(0, SECRET)
        finally:
            attach.terminate()
    assert anna.read("db", len(SECRET)) == SECRET


def nbd_refusal(server, name: str) -> int:
    with pytest.raises(NbdError) as refusal:
        Nbd(server.nbd).go(name)
    return refusal.value.number


def test_plain_names_on_the_nbd_and_nfs_ports_serve_only_the_root_account(server, root, anna):
    own, foreign = furnish(root), furnish(anna)
    assert Nbd(server.nbd).go(own["name"]).read(0, len(SECRET)) == SECRET
    for name in (foreign["name"], f"{anna.name}/{foreign['name']}", f"{anna.name}/{foreign['name']}@one"):
        assert nbd_refusal(server, name) == nbd_refusal(server, "nothing")
    listed = str(Nbd(server.nbd).done(LIST))
    assert own["name"] in listed and foreign["name"] not in listed
    client = nfs.Client(server)
    assert client.read(client.lookup(client.mount(f"/{own['bucket']}/dir"), "file")) == SECRET
    assert nfs.status(client.mount, f"/{foreign['bucket']}") == nfs.status(client.mount, "/nothing") == "NOENT"


def test_the_clusters_secret_which_every_host_has_makes_no_handle_for_a_tenants_tree(server, root, anna):
    def plain_handle(file: bytes) -> bytes:
        key = hmac.digest((server.dirs[0] / "identity").read_bytes()[64:96], b"bixi nfs handle", "sha256")
        return (signed := own[:4] + file) + hmac.digest(key, signed, "sha256")[: len(own) - len(signed)]

    client = nfs.Client(server)
    own = client.mount(f"/{furnish(root)['bucket']}")
    assert plain_handle(own[4:20]) == own
    export = anna.bixi("export", "create", "--tree", furnish(anna)["bucket"], "--from", "127.0.0.1", "--any-port")
    exported = client.mount(f"/{export['name']}")
    assert nfs.status(client.stat, exported) == "OK" and nfs.status(client.stat, plain_handle(exported[12:28])) == "STALE"


def test_exports_only_ends_plain_names_and_their_handles(tmp_path):
    with new_server(tmp_path) as server:
        own = furnish(Caller(server, Principal(server.access, "root")))
        handle = nfs.Client(server).mount(f"/{own['bucket']}")
    server.extra.append("--exports-only")
    with server:
        assert nbd_refusal(server, own["name"]) == nbd_refusal(server, "nothing") and Nbd(server.nbd).done(LIST) == []
        client = nfs.Client(server)
        assert nfs.status(client.mount, f"/{own['bucket']}") == "NOENT" and nfs.status(client.stat, handle) == "STALE"


def test_the_audit_log_names_the_user_of_a_tenant(tmp_path):
    with new_server(tmp_path, "--audit-dir", str(tmp_path / "audit")) as server:
        anna = Caller(server, new_account(server))
        user = anna.new_user(statement("bixi:CreateVolume"))
        user.bixi("volume", "create", "db", "--size", "1M")
        user.refused(DENIED, "volume", "snapshot", "db@one")
        records = Caller(server, Principal(server.access)).bixi("audit", "list", "--changes")["records"]
    mine = [one for one in records if one["principal"].endswith(f":user/{user.name}")]
    assert [(one["account"], one["action"], one["error"]) for one in mine] == [
        (anna.name, "admin:CreateVolume", ""),
        (anna.name, "admin:TakeSnapshot", "AccessDenied"),
    ]
