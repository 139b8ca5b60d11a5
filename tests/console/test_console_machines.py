"""Whole machines: maintenance, draining, the metadata, and that none is shown as working without an answer. Graphs."""

import re
import time

import pytest
from playwright.sync_api import expect

from browser_tab import api, paste
from signs import Nodes


@pytest.mark.long
def test_a_machine_goes_into_maintenance_is_drained_and_is_used_again(open_console, tmp_path):
    with Nodes(tmp_path) as nodes:

        def birch() -> dict:
            return api(nodes.alder, "/v1/machines")["machines"][1]

        tab = open_console(nodes.alder)
        tab.follow("birch")
        tab.shows("The metadata is on alder, birch and cedar.")
        drawn = tab.page.locator(".machine", has_text="birch")
        tab.press("Maintenance")
        tab.choose("For how long", "8")
        tab.confirm("Begin")
        expect(drawn).to_contain_text("holds metadatamaintenance until")
        assert birch()["maintenance_until_ms"] / 1000 - time.time() == pytest.approx(8 * 3600, abs=300)
        tab.check_appearance()
        tab.press("End the maintenance")
        expect(drawn).not_to_contain_text("maintenance")
        tab.press("Maintenance")
        paste(nodes.alder, tab.copy("bixi node maintenance birch --for 2h"))
        tab.confirm("Cancel")
        expect(drawn).to_contain_text("maintenance until")

        tab.press("Move the data away")
        tab.confirm("Begin")
        expect(tab.row("birch")).to_contain_text(re.compile("being emptied|empty, can be removed"))
        assert [disk["draining"] for disk in birch()["disks"]] == [True]
        tab.press("Use again")
        expect(tab.row("birch")).to_contain_text("works")


@pytest.mark.long
def test_no_disk_works_on_a_machine_that_does_not_answer_or_while_nothing_is_known(server, tab):
    (machine,) = api(server, "/v1/machines")["machines"]
    tab.go("machines")
    disks = tab.page.locator("tbody")
    expect(disks).to_contain_text("works")
    tab.page.route("**/v1/*", lambda route: route.abort())
    expect(disks).to_contain_text("not known")
    expect(disks).not_to_contain_text("works")
    tab.page.unroute("**/v1/*")
    tab.page.route("**/v1/machines", lambda route: route.fulfill(json={"machines": [machine | {"answering": False}]}))
    tab.page.reload()
    expect(tab.page.locator(".slab.down")).to_have_count(len(machine["disks"]))
    expect(disks).not_to_contain_text("works")


@pytest.mark.long
def test_the_graphs_have_a_bar_for_each_step_and_day_of_the_history(server, tab):
    server.client().create_bucket(Bucket="busy")
    tab.go("activity")
    tab.shows("Stored, by day")
    history, now_ms = api(server, "/v1/history"), int(time.time() * 1000)
    idle = {"requests": 0, "per_second": 0, "p50_us": None, "p99_us": None}
    history["steps"] = [
        {"at_ms": now_ms - ago * history["step_ms"], "s3": idle | {"requests": 1, "per_second": 5 + ago % 30}}
        | {"volumes": idle, "files": idle}
        for ago in reversed(range(72))
        if not 40 <= ago < 50
    ]
    history["days"] = [{"at_ms": now_ms + day * 86_400_000, "stored_bytes": (60 + day) << 30} for day in range(-59, 1)]
    tab.page.route("**/v1/history", lambda route: route.fulfill(json=history))
    tab.page.reload()
    requests = tab.page.get_by_role("img", name="S3: requests each second. latest 5, highest 34")
    expect(requests.locator("rect")).to_have_count(62)
    expect(tab.page.get_by_role("img", name="Stored, by day. latest 60 GiB").locator("rect")).to_have_count(60)
    expect(tab.page.locator(".bars")).to_have_count(2)
    tab.check_appearance()
