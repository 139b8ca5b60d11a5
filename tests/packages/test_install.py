"""The Debian package and the tarball, on systems that have no checkout."""

import gzip
import os
import pathlib
import re
import shlex
import shutil
import subprocess

import pytest
from playwright.sync_api import expect

from browser_tab import Tab, chromium_path, launched, new_context
from fresh_root import CHECKOUT, System, booted, fresh_root, package, shell
from harness import program

FSTAB_LINE = re.search(r"^    (files /mnt/files bixi .*)", (CHECKOUT / "docs/start/install.md").read_text(), re.MULTILINE)[1]
WAIT = "timeout 120 sh -c 'until bixi status; do sleep 0.2; done'"
MAIN_JOB = f"""
cd /root
echo '127.0.0.1 storage' >>/etc/hosts
export BIXI_ADMIN_ADDR=storage:9001
bixi server data b c --bucket first >log 2>&1 &
{WAIT}
head -c 20M /dev/urandom >file
bixi object cp file s3://first/
bixi volume create vm1 --size 1G
kill -9 $!
wait $! || true
bixi server data b c >log 2>&1 &
{WAIT}
bixi object cat s3://first/file | cmp - file
bixi status --admin-addr absent.invalid:9001 2>&1 | grep 'failed to lookup'
"""


def isolated(root: pathlib.Path) -> list:
    """Enters a root without a network; its processes end with the script."""
    inside = 'ip link set lo up && mount -t proc proc "$0/proc" && exec chroot "$0" "$@"'
    return ["unshare", "--mount", "--net", "--pid", "--kill-child", "sh", "-c", inside, root]


def follow_the_console(run: System, screen: str, folder: pathlib.Path):
    """A user with sudo uploads a file, makes a volume and mounts a shared folder, knowing only what the screens say."""
    run("useradd --create-home newcomer; echo 'newcomer ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/newcomer")

    def typed(line: str) -> str:
        return run(f"runuser --login newcomer -c {shlex.quote(line)}")

    key = dict(re.findall(r"^(\w+)=(.*)", typed(re.search(r"Sign in +(.*)", screen)[1]), re.MULTILINE))
    with launched(run.in_its_network(chromium_path(), folder / "chromium")) as browser:
        tab = Tab(new_context(browser).new_page(), re.search(r"Console +(\S+)", screen)[1])
        tab.page.goto(tab.origin)
        tab.sign_in(key)
        (folder / "hello.txt").write_text("hello")
        tab.upload(folder / "hello.txt", button="Choose files")
        expect(tab.row("hello.txt")).to_contain_text("5 B")
        assert typed("sudo bixi object cat s3://first/hello.txt") == "hello"

        tab.follow("Volumes")
        tab.press("New volume")
        tab.fill("Name", "db1")
        tab.confirm("Create")
        run("test -S " + re.search(r"server\.path=([^,]+)", tab.copy("export=db1"))[1])

        tab.follow("Files")
        tab.press("New shared folder")
        tab.fill("Name", "home")
        tab.confirm("Create")
        tab.shows("after sudo -s if you installed the package")
        typed(f"echo {shlex.quote(tab.copy('bixi mount'))} | sudo -s")
        typed("echo 'echo shared >mnt/home/note && umount mnt/home' | sudo -s")
        tab.follow("home")
        expect(tab.row("note")).to_contain_text("7 B")


@pytest.fixture(scope="module")
def deb(tmp_path_factory):
    return package("deb", tmp_path_factory.mktemp("deb"))


def test_the_package_holds_program_units_manual_and_completions(deb, tmp_path):
    subprocess.run(["dpkg-deb", "--raw-extract", deb, tmp_path], check=True)
    usr, control = tmp_path / "usr", (tmp_path / "DEBIAN/control").read_text()
    version = subprocess.check_output([usr / "bin/bixi", "--version"], text=True).split()[1]
    assert f"Version: {version}\n" in control and "libc6 (>=" in control
    assert sorted(os.listdir(usr / "lib/systemd/system")) == ["bixi-volume@.service", "bixi.service"]
    assert all("\nLimitCORE=0\n" in unit.read_text() for unit in (usr / "lib/systemd/system").iterdir())
    assert subprocess.check_output([usr / "sbin/bixi-encrypt-disk", "--help"]).startswith(b"usage: bixi-encrypt-disk DEVICE DIR")
    assert os.access(usr / "sbin/mount.bixi", os.X_OK)
    assert os.access(usr / "sbin/umount.fuse.bixi", os.X_OK)
    assert rb"\-\-settle" in gzip.decompress((usr / "share/man/man1/bixi-cluster-upgrade.1.gz").read_bytes())
    complete = 'COMP_WORDS=(bixi doc) COMP_CWORD=1; _bixi bixi doc bixi; echo "$COMPREPLY"'
    assert shell([], f". {usr}/share/bash-completion/completions/bixi; {complete}") == "doctor\n"


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_a_newcomer_installs_uses_upgrades_and_purges_the_package(deb, tmp_path):
    release = shell([], ". /etc/os-release; echo $VERSION_CODENAME").strip()
    root = fresh_root(tmp_path, release, "systemd-sysv,dbus,fuse3,sudo,curl")
    shutil.copy(deb, root / "bixi.deb")
    with booted(root) as run:
        screen = run("apt-get install -y --no-install-recommends /bixi.deb")
        assert "Bixi is running." in screen
        follow_the_console(run, screen, tmp_path)
        for line in re.findall(r"^  (sudo .*\S)", screen, re.MULTILINE):
            run(line)
        run("echo kept >/mnt/files/note; systemctl enable --now bixi-volume@vm1; systemctl reload bixi; bixi doctor")
        assert "use sudo" in run("runuser -u nobody bixi status 2>&1 || true")
        assert "sudo bixi doctor" in (seen := run("runuser -u nobody bixi doctor || true")) and "1 thing needs" in seen
        assert "Permission denied" in run("mkdir /srv/of-root; ! bixi disk add /srv/of-root 2>&1")
        run("for d in /srv/b /srv/c; do install -d -o bixi -m 700 $d; bixi disk add $d; done")
        run("bixi cluster set-redundancy copies:3")
        run("timeout 120 sh -c 'until bixi status --all | grep \"meta.voters *3\"; do sleep 1; done'")
        run(f"echo '{FSTAB_LINE}' >>/etc/fstab; umount /mnt/files")
    with booted(root) as run:
        assert run("cat /mnt/files/note") == "kept\n"
        assert run("exec 3</mnt/files/note; systemctl restart bixi; cat <&3; cat /mnt/files/note") == "kept\n" * 2
        assert "/run/bixi-volume/vm1/socket" in run("test -S /run/bixi-volume/vm1/socket; bixi volume status vm1")
        run("umount /mnt/files; cp /usr/bin/bixi /other; echo >>/other; bixi cluster upgrade --settle 4 --program /other")
        assert "sudo bixi cluster upgrade" in run("dpkg -i /bixi.deb")
        assert "was restarted" in run("sudo bixi cluster upgrade; cmp /other /usr/bin/bixi.previous")
        assert "data is kept" in run("apt-get purge -y bixi")
        assert run("systemctl is-active bixi bixi-volume@vm1 || true").split() == ["inactive"] * 2
        run("dpkg -i /bixi.deb; bixi object cat s3://first/os-release | cmp - /etc/os-release")


@pytest.mark.long
@pytest.mark.timeout(1200)
@pytest.mark.skipif(not os.path.exists(program("bixi-static")), reason="needs `make static`")
def test_the_tarball_runs_on_glibc_2_31(tmp_path):
    root = fresh_root(tmp_path, "bullseye", "tar")
    shutil.copy(package("tarball", tmp_path, "bixi-static"), root / "bixi.tar.gz")
    assert shell(isolated(root), "getconf GNU_LIBC_VERSION") == "glibc 2.31\n"
    shell(isolated(root), "tar -C /usr/local --strip-components=1 -xf /bixi.tar.gz" + MAIN_JOB)


def test_the_fstab_line_of_the_manual_waits_for_the_server_and_outlives_its_restart(tmp_path):
    """systemd stops a unit together with one that it requires or is bound to."""
    (tmp_path / "fstab").write_text(FSTAB_LINE + "\n")
    generator = ["/lib/systemd/system-generators/systemd-fstab-generator", tmp_path, tmp_path, tmp_path]
    subprocess.run(generator, env={"SYSTEMD_FSTAB": str(tmp_path / "fstab")}, check=True)
    lines = (tmp_path / "mnt-files.mount").read_text().splitlines()
    assert [line.split("=")[0] for line in lines if "bixi.service" in line and not line.startswith("Options=")] == ["After"]
