"""The moves of a tenant's bucket at two sites, and the five questions with which each of them ends."""

import datetime
import json
import time

from backups import Clock
from features import FEATURES, Feature, Story, tell
from harness import stays, wait_for
from raw import utc_now
from remotes import REMOTE, Store
from sites import Site

MINUTE = 60
# The findings that a server with one directory and without backups always has.
USUAL_FINDINGS = {"one_copy", "no_metadata_backup"}


class Paired(Feature):
    """The bucket is mirrored from its first write on. By itself, this is the move after which the bucket stays at home."""

    def prepare(self, story):
        east, west = story.sites = Site(story.home, "east", ""), story.start_site("west")
        west.follow(east)

    def settle(self, story):
        # The first copy may still be under way.
        story.sites[1].assert_sound()

    def move(self, story):
        story.sites[1].catch_up("accounts", story.name)


class Switchover(Paired):
    def move(self, story):
        super().move(story)
        story.sites[1].bixi("site", "switchover")
        story.move_to(story.sites[1].server)


class Failover(Paired):
    def move(self, story):
        super().move(story)
        story.home.kill()
        story.sites[1].bixi("site", "failover", "--yes")
        story.move_to(story.sites[1].server)
        story.home.start()
        story.sites[0].wait_for(story.name, role="fenced")
        story.sites[0].bixi("site", "rejoin")


class Restore(Paired):
    """A new cluster restores everything from a backup."""

    def move(self, story):
        super().move(story)
        store = Store(story.elsewhere.access, story.home.folder)
        story.bixi("remote", "add", REMOTE, store.url, *store.with_secret)
        story.bixi("backup", "set", REMOTE, "--every", "off", *store.with_passphrase)
        story.bixi("backup", "run")
        story.move_to(story.start_site("new").server)
        story.bixi("remote", "add", REMOTE, store.url, "--read-only", *store.with_secret)
        story.bixi("backup", "restore", REMOTE, *store.with_passphrase)
        story.has_snapshot = False


# Those that are also features make their move there.
MOVES = {"clone": Paired(), "trash": Paired(), "mirror": Paired(), "drill": Paired()}
MOVES |= {"switchover": Switchover(), "failover": Failover(), "restore": Restore()}


def counted_bytes(site: Site, story: Story) -> int:
    return next(row["quota_used_bytes"] for row in site.bixi("usage")["accounts"] if row["account"] == story.tenant.name)


def charged(site: Site, story: Story) -> int:
    return sum(row["byte_hours"] for row in site.bixi("usage", "report", "--from", "2d", "--account", story.tenant.name)["lines"])


def findings_besides(site: Site, expected: set, minutes_ahead: int) -> list:
    answer = site.raw.send("GET", "/v1/overview", now=utc_now() + datetime.timedelta(minutes=minutes_ahead))
    return [row for row in json.loads(answer.body)["findings"] if row["code"] not in USUAL_FINDINGS | expected]


def tell_at_two_sites(story: Story, names: tuple, move: str, clock: Clock) -> None:
    # The features ask for the bytes, who may read them, and whether every event arrives or a finding says why not.
    story.features.add(move)
    tell(story, tuple(name for name in FEATURES if name in {*names, move, "tenants"}), MOVES[move])

    # Does the quota count the same at both sites, and can the tenant still write?
    primary, standby = reversed(story.sites) if move in ("switchover", "failover") else story.sites
    story.call("put_object", Key="last", Body=b"text")
    live = [row["name"] for row in primary.datasets().values() if not row["deleted"]]
    standby.catch_up(*live)
    wait_for("the counts are equal", lambda: counted_bytes(standby, story) == counted_bytes(primary, story), pause=0.3)

    # Is fsck clean?
    for site in (*story.sites, Site(story.server, "", "")):
        site.assert_sound()

    # Does the ledger charge each byte once, also when its hour has closed?
    stored, before = counted_bytes(primary, story), [charged(site, story) for site in (primary, standby)]
    minutes = 71 - time.gmtime().tm_min
    for ahead in (minutes // 2, minutes):
        clock.set_ahead(ahead * MINUTE)
        wait_for("the time is charged", lambda ahead=ahead: charged(primary, story) - before[0] >= stored * (ahead - 1) // 60, pause=1)
    wait_for("the hour is saved", lambda: any(row["bucket"].startswith("bixi-usage-") for row in primary.bixi("usage")["buckets"]), pause=1)
    assert charged(primary, story) - before[0] <= stored * (minutes + 4) // 60
    assert charged(standby, story) == before[1]

    # Does status have no finding but those that say what has stayed behind?
    expected = {"protection_left_behind"} if move in ("switchover", "failover") else set()
    for site in story.sites:
        wait_for(f"{site.site_name} has no finding", lambda site=site: not findings_besides(site, expected, minutes), pause=0.5)

    def has_none() -> bool:
        assert findings_besides(standby, expected, minutes) == []
        return True

    stays("none comes", has_none, 2)
