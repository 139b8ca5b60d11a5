"""Snapshots, backups and switchovers name a frozen mount that may hold changes."""

import pytest

from mounts import Tree, delegated, stopped
from remotes import Store, running_source
from sites import contents, two_sites

# The mount must be stopped before it gives its idle delegations back.
pytestmark = [pytest.mark.long, pytest.mark.alone]


def label(tree) -> str:
    [mount] = tree.run("fs", "mounts", tree.name)["mounts"]
    return f"mount {mount['id']} ({mount['host']}"


@pytest.mark.parametrize("options", [(), ("writeback",)])
def test_a_snapshot_names_the_mount_that_it_has_missed(tree, options):
    mount = tree.mount(*options)
    tree.run("fs", "snapshots", tree.name, "--take", "whole")
    with stopped(mount.process):
        taken = tree.server.command("fs", "snapshots", tree.name, "--take", "lacking", text=True)
    listed = tree.server.command("bucket", "snapshots", tree.name, text=True)
    for done in taken, listed:
        assert f"lacking has missed {label(tree)}" in done.stdout and "whole has missed" not in done.stdout


def test_a_backup_names_the_mount_that_it_has_missed(server, tmp_path):
    with running_source(tmp_path / "home") as home, Tree(home.server) as tree:
        home.plan(Store(server.access, tmp_path))
        mount = tree.mount("writeback")
        (delegated(tree, mount) / "file").write_bytes(b"queued")
        assert home.back_up()["notes"] == []
        assert contents(home.s3, home.restored(tree.name)) == {"top/file": b"queued"}
        delegated(tree, mount)
        with stopped(mount.process):
            [note] = home.back_up()["notes"]
        assert note["dataset"] == tree.name and label(tree) in note["text"]


def test_a_switchover_does_not_pass_over_a_frozen_mount(tmp_path):
    with two_sites(tmp_path) as (east, west), Tree(east.server) as tree:
        west.follow(east)
        west.catch_up("accounts", tree.name)
        mount = tree.mount("writeback")
        (delegated(tree, mount) / "file").write_bytes(b"queued")
        with stopped(mount.process):
            done = west.server.command("site", "switchover", text=True)
        assert done.returncode == 4 and label(tree) in done.stderr, done
        east.s3.put_object(Bucket=tree.name, Key="top/later", Body=b"")
        west.bixi("site", "switchover")
        assert contents(west.s3, tree.name) == {"top/file": b"queued", "top/later": b""}
