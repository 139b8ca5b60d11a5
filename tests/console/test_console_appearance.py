"""Languages, colours, widths, figures and the keyboard."""

import json
import re
import time

import pytest
from playwright.sync_api import expect

import harness
from browser_tab import PAGES, ROOT, api, bixi, iam_client

pytestmark = pytest.mark.long
# The words on the screen, without users' names and commands.
PROSE = """body => {
    const copy = body.cloneNode(true);
    copy.querySelectorAll('code, kbd, .editor, .name, .rights label, option, noscript').forEach(node => node.remove());
    copy.querySelectorAll('*').forEach(node => node.append(' '));
    return copy.textContent;
}"""
NOT_TRANSLATED = {"Bixi", "KiB", "MiB", "GiB", "TiB", "Linux", "QEMU", "NFS", "DynamoDB", "API"}


@pytest.fixture(scope="module", autouse=True)
def contents(server):
    server.client().create_bucket(Bucket="b-1")
    for key in ("k1", "d1/k2"):
        server.client().put_object(Bucket="b-1", Key=key, Body=harness.noise(key, 1 << 20))
    bixi(server, "volume", "create", "v1", "--size", "1G")
    bixi(server, "volume", "snapshot", "v1@s1")
    bixi(server, "bucket", "create", "t-1", "--kind", "tree")
    bixi(server, "user", "create", "u1", "--policy", "readonly")


def check_page(tab, language: str, names=frozenset()):
    tab.check_appearance()
    prose = tab.page.locator("body").evaluate(PROSE)
    assert not re.search(r"undefined|NaN|[{}]|\b(chunk|shard|quorum|degraded|node)", prose), prose
    if language == "zh":
        assert set(re.findall("[A-Za-z]{3,}", prose)) <= NOT_TRANSLATED | names, prose


@pytest.mark.parametrize("theme", ["light", "dark"])
@pytest.mark.parametrize("language", ["en", "zh"])
def test_every_page_and_its_main_dialog_is_accessible_fits_and_is_translated(server, tab, language, theme):
    (machine,) = api(server, "/v1/machines")["machines"]
    names = set(re.findall("[A-Za-z]+", str([machine["name"], *((disk["path"], disk["serial"]) for disk in machine["disks"])])))
    tab.page.get_by_label("Colours").select_option(theme)
    tab.page.get_by_label("Language").select_option(language)
    below = ["access/accounts", "backups", "activity/site", "targets", "volumes/~exports"]
    for path in [*PAGES, *below, "objects/b-1", "objects/b-1//snapshots", "volumes/v1", f"machines/{machine['name']}"]:
        tab.go(path)
        tab.page.reload()
        expect(tab.page.locator("h1")).to_be_visible()
        check_page(tab, language, names)
        if path in PAGES[1:6]:
            tab.page.locator(".heading button").last.click()
            expect(tab.dialog).to_be_visible()
            check_page(tab, language, names)


@pytest.mark.parametrize(("language", "theme"), [("en", "light"), ("zh", "dark")])
def test_settings_objects_groups_and_roles_and_their_dialogs_are_accessible_fit_and_are_translated(server, tab, language, theme):
    s3, iam, name = server.client(), iam_client(server), f"x-{language}"
    s3.create_bucket(Bucket=name, ObjectLockEnabledForBucket=True)
    for body in (b"1", b"22"):
        s3.put_object(Bucket=name, Key="k1", Body=body, Tagging="a=b")
    rule = {"ID": "r1", "Status": "Enabled", "Filter": {"Tag": {"Key": "a", "Value": "b"}}, "Expiration": {"Days": 9}}
    s3.put_bucket_lifecycle_configuration(Bucket=name, LifecycleConfiguration={"Rules": [rule]})
    trust = {"Statement": {"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "sts:AssumeRole"}}
    iam.create_role(RoleName=name, AssumeRolePolicyDocument=json.dumps(trust))
    iam.create_group(GroupName=name)
    iam.add_user_to_group(GroupName=name, UserName="u1")
    tab.page.get_by_label("Colours").select_option(theme)
    tab.page.get_by_label("Language").select_option(language)
    views = [f"objects/{name}/{view}" for view in ("/settings", "k1/object", "/versions")]
    for path in [*views, f"access/group/{name}", f"access/role/{name}"]:
        tab.go(path)
        tab.page.reload()
        expect(tab.page.locator("h1")).to_be_visible()
        check_page(tab, language)
        for button in tab.main.locator("section > .row button").all():
            button.click()
            expect(tab.dialog.locator("form")).to_be_visible()
            check_page(tab, language)
            tab.page.keyboard.press("Escape")


def test_the_sentences_and_their_numbers_are_those_of_the_api(server, tab):
    def agree() -> bool:
        overview, shown = api(server, "/v1/overview"), tab.main.text_content()
        answers = [overview[question] for question in ("safe", "fast", "full")]
        return all(
            one["text"].replace("`", "") in shown for answer in answers for one in [answer["sentence"], *answer["details"]]
        )

    harness.wait_for("the page and the API agree", agree)
    machines = api(server, "/v1/machines")
    tab.page.route("**/v1/machines", lambda route: route.fulfill(json=machines))
    tab.go("machines")
    for disk in machines["machines"][0]["disks"]:
        used = 100 * (disk["total_bytes"] - disk["available_bytes"]) // disk["total_bytes"]
        expect(tab.row(disk["path"])).to_contain_text(f"works{used}%")


def test_values_are_written_as_the_command_line_writes_them(server, tab):
    examples = json.loads((ROOT / "lib/i18n/examples.json").read_text())
    catalog = {kind: f"{{value:{kind}}}" for kind, *_ in examples}
    overview = api(server, "/v1/overview")
    overview["full"]["details"] = [{"code": kind, "values": {"value": value}, "text": ""} for kind, value, *_ in examples]
    tab.page.route("**/sentences.*.json", lambda route: route.fulfill(json=route.fetch().json() | catalog))
    tab.page.route("**/v1/overview", lambda route: route.fulfill(json=overview))
    tab.page.clock.set_fixed_time(1)
    tab.page.reload()
    details = tab.page.locator(".answer").last.locator(".verdict ~ p")
    expect(details).to_have_text([example[2] for example in examples])
    tab.page.get_by_label("Language").select_option("zh")
    expect(details).to_have_text([example[3] for example in examples])


def test_charts_are_drawn_once_there_is_history(new_server, open_console):
    # The other tests give the shared server a history: about as many requests as make a verdict and a chart.
    server = new_server()
    server.start()
    server.client().create_bucket(Bucket="b-1")
    server.client().put_object(Bucket="b-1", Key="k1", Body=b"1")
    tab = open_console(server)
    history, now_ms = api(server, "/v1/history"), int(time.time() * 1000)
    rate = {"requests": 900, "per_second": 3, "p50_us": 3600, "p99_us": 31_000}
    rates = dict.fromkeys(("s3", "volumes", "files"), rate)
    history["steps"] = [{"at_ms": now_ms + step * history["step_ms"], **rates} for step in range(-72, 0)]
    history["days"] = [{"at_ms": now_ms + day * 86_400_000, "free_bytes": 50 - day, "total_bytes": 100} for day in range(-30, 0)]
    tab.shows("Too few requests to tell")
    expect(tab.page.locator(".chart")).to_have_count(0)
    tab.page.route("**/v1/history", lambda route: route.fulfill(json=history))
    tab.page.reload()
    expect(tab.page.locator(".chart .value")).to_have_text(["3.6 ms", "31 ms", re.compile(r"\d+%")])
    tab.check_appearance()


def test_the_keyboard_reaches_pages_filter_and_help_and_can_be_switched_off(tab):
    keyboard = tab.page.keyboard
    for number, name in enumerate(PAGES, 1):
        keyboard.type(f"g{number}")
        expect(tab.page).to_have_title(f"{name.title()} · Bixi")
    keyboard.type("g2")
    expect(tab.row("b-1")).to_be_visible()
    keyboard.type("/T-")
    expect(tab.page.locator("tbody a")).to_have_text(["t-1"])
    keyboard.press("Tab")
    keyboard.press("Enter")
    expect(tab.dialog.get_by_label("Name")).to_be_focused()
    keyboard.press("Escape")
    expect(tab.button("New bucket")).to_be_focused()
    keyboard.type("?")
    tab.dialog.get_by_label("Keyboard shortcuts").select_option("off")
    tab.confirm("Close")
    keyboard.type("g1")
    assert tab.page.evaluate("location.hash") == "#/objects"


def test_a_phone_has_a_menu_and_keeps_the_what_if_answer_in_view(tab):
    tab.page.set_viewport_size({"width": 360, "height": 480})
    expect(tab.page.locator("nav")).to_be_hidden()
    tab.press("Menu")
    tab.follow("Machines")
    expect(tab.page.locator(".what-if")).to_be_in_viewport(ratio=0.99)


def test_the_first_screen_of_an_empty_server(new_server, open_console):
    server = new_server(dirs=1)
    server.start()
    tab = open_console(server)
    tab.shows("Ready. Nothing is stored yet.")
    tab.check_appearance()
