"""The console shows each sign of trouble in the words of the overview, which status, doctor and metrics share."""

import functools

import pytest
from playwright.sync_api import expect

from faults.devices import Devices, lacking
from harness import Server, noise
from signs import Admin, Nodes, running, words


@pytest.mark.long
def test_signs_of_trouble_appear_and_go_without_a_reload(open_console, tmp_path):
    with Nodes(tmp_path) as nodes:
        page = open_console(nodes.alder).page.get_by_role("main")
        for fault in (nodes.expiring_certificate, nodes.drifting_clock, nodes.silent_machine):
            with fault() as finding:
                assert_shown(page, finding)
            # Title and cause stay among the events.
            expect(page).not_to_contain_text(on_screen(finding["remedy"]))


@pytest.mark.long
@pytest.mark.skipif(bool(lacking()), reason=lacking())
def test_a_slow_disk_is_named(open_console, tmp_path):
    with Devices(tmp_path, mib=512) as devices:
        server = Server(tmp_path, [one / "data" for one in devices.mounts], ("--bucket", "bucket"))
        with running(server):
            page, s3 = open_console(server).page.get_by_role("main"), server.client(attempts=5)
            write = functools.partial(s3.put_object, Bucket="bucket", Key="key", Body=noise("slow", 100_000))
            write()
            devices.delay(2, 100)
            assert_shown(page, Admin(server).finding("disk_slow", write))
            devices.heal(2)


def on_screen(sentence: dict):
    """Commands are set as code, without their backticks."""
    return words({"text": sentence["text"].replace("`", "")})


def assert_shown(page, finding: dict) -> None:
    for part in ("title", "cause", "remedy"):
        expect(page).to_contain_text(on_screen(finding[part]))
