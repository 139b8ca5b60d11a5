"""A store of every level in tests/corpus opens and reads back."""

import pathlib
import subprocess
import sys

import pytest

CORPUS = pathlib.Path(__file__).parent.parent / "corpus"
sys.path.insert(0, str(CORPUS))

import make_store  # noqa: E402


@pytest.mark.parametrize("version", sorted(path.name for path in CORPUS.glob("*.tar.gz")))
def test_a_store_of_every_landed_version_opens(version, tmp_path):
    subprocess.run(["tar", "-C", tmp_path, "-xzf", CORPUS / version], check=True)
    server = make_store.server(tmp_path)
    for _ in range(2):
        server.start()
        try:
            make_store.check(server.client())
            if int(version[1:].split(".")[0]) >= make_store.LATER:
                make_store.check_later(server)
            if int(version[1:].split(".")[0]) >= make_store.TRASHED:
                make_store.check_trashed(server)
            if int(version[1:].split(".")[0]) >= make_store.TREES:
                make_store.check_tree(server)
            if int(version[1:].split(".")[0]) >= make_store.SETTINGS:
                make_store.check_settings(server)
            if int(version[1:].split(".")[0]) >= make_store.HIDDEN_SNAPSHOTS:
                make_store.check_hidden_snapshots(server)
            if int(version[1:].split(".")[0]) >= make_store.BOUND_PRINCIPALS:
                make_store.check_bound_principals(server)
            if int(version[1:].split(".")[0]) >= make_store.ROOT_KEY_ROTATION:
                make_store.check_rotated(server)
            if int(version[1:].split(".")[0]) >= make_store.LINUX_FILES:
                make_store.check_linux_files(server)
            if int(version[1:].split(".")[0]) >= make_store.TENANTS:
                make_store.check_tenant(server)
            if int(version[1:].split(".")[0]) >= make_store.EXPORTS:
                make_store.check_exports(server)
            if int(version[1:].split(".")[0]) >= make_store.BUCKET_SNAPSHOTS:
                make_store.check_bucket_snapshots(server)
            if int(version[1:].split(".")[0]) >= make_store.SITES:
                make_store.check_sites(server)
            if int(version[1:].split(".")[0]) >= make_store.BACKUPS:
                make_store.check_backups(server)
            if int(version[1:].split(".")[0]) >= make_store.TIERING:
                make_store.check_tiering(server)
        finally:
            assert server.stop() == 0
