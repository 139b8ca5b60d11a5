"""Whole machines: maintenance, draining, the metadata, and that none is shown as working without an answer. Graphs."""

import re
import time

import pytest
from playwright.sync_api import expect

import harness
from browser_tab import api, paste
from buckets import Bucket
from signs import Nodes


def actions(tab, machine: str):
    return tab.section("Machines").get_by_role("listitem").filter(has_text=machine)


def names(server) -> list:
    return [one["name"] for one in api(server, "/v1/machines")["machines"] if one["disks"]]


@pytest.mark.long
def test_a_weaker_redundancy_needs_a_confirmation_and_a_machine_is_emptied_and_removed(open_console, tmp_path):
    with Nodes(tmp_path) as nodes:
        tab = open_console(nodes.alder)
        tab.follow("Machines")
        tab.shows("New data is stored as copies:3.")
        tab.check_appearance()
        tab.press("Change", tab.section("Redundancy"))
        expect(tab.dialog).not_to_contain_text("ec:4+2")
        tab.choose("Redundancy of new data", "copies:2")
        tab.shows("All data would survive fewer losses than now.")
        tab.fill("Type copies:2 to confirm", "copies:2")
        tab.check_appearance()
        tab.confirm("Save")
        assert api(nodes.alder, "/v1/status")["redundancy"] == "copies:2"

        bucket, body = Bucket(nodes.alder.client(attempts=5)), harness.noise("kept", 1 << 20)
        bucket.put("key", body)
        tab.press("Remove the machine", actions(tab, "cedar"))
        tab.shows("This leaves 2 machines in use, too few")
        tab.press("Begin")
        tab.fill("Type cedar to confirm", "cedar")
        expect(tab.dialog).not_to_contain_text("--lost")
        tab.check_appearance()
        tab.press("Remove", tab.dialog)
        tab.shows("Stop its server.")
        nodes.cedar.kill()
        harness.wait_for("it has left", lambda: names(nodes.alder) == ["alder", "birch"])
        assert bucket.get_object(Key="key")["Body"].read() == body


@pytest.mark.long
def test_a_machine_that_is_gone_is_removed_unless_data_would_be_lost(open_console, tmp_path):
    with Nodes(tmp_path) as nodes:
        tab = open_console(nodes.alder)
        nodes.cedar.kill()
        nodes.admin.finding("machine_down", machine="cedar")
        tab.follow("Machines")
        losing = {"safe": False, "chunks_lost": 1, "reason": "1 chunk would be unreadable"}
        tab.page.route("**/v1/safe-to-remove", lambda route: route.fulfill(json=losing))
        tab.press("Remove the machine", actions(tab, "cedar"))
        tab.shows("Remove it only if it will not come back.")
        tab.fill("Type cedar to confirm", "cedar")
        tab.press("Remove", tab.dialog)
        tab.shows("Some data cannot be read without this machine.")
        tab.check_appearance()
        assert "cedar" in names(nodes.alder)
        tab.page.unroute("**/v1/safe-to-remove")
        tab.press("Remove", tab.dialog)
        tab.shows("cedar is removed")
        harness.wait_for("it has left", lambda: names(nodes.alder) == ["alder", "birch"])


@pytest.mark.long
def test_a_machine_goes_into_maintenance_is_drained_and_is_used_again(open_console, tmp_path):
    with Nodes(tmp_path) as nodes:

        def birch() -> dict:
            return api(nodes.alder, "/v1/machines")["machines"][1]

        tab = open_console(nodes.alder)
        tab.follow("Machines")
        tab.shows("The metadata is on alder, birch and cedar.")
        drawn = tab.page.locator(".machine", has_text="birch")
        tab.press("Maintenance", actions(tab, "birch"))
        tab.choose("For how long", "8")
        tab.confirm("Begin")
        expect(drawn).to_contain_text("holds metadatamaintenance until")
        assert birch()["maintenance_until_ms"] / 1000 - time.time() == pytest.approx(8 * 3600, abs=300)
        tab.check_appearance()
        tab.press("End the maintenance")
        expect(drawn).not_to_contain_text("maintenance")
        tab.press("Maintenance", actions(tab, "birch"))
        paste(nodes.alder, tab.copy("bixi node maintenance birch --for 2h"))
        tab.confirm("Cancel")
        expect(drawn).to_contain_text("maintenance until")

        tab.press("Move the data away", actions(tab, "birch"))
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
