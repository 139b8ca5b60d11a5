"""Encrypted disks in a Linux guest, with Debian's cryptsetup, LVM, systemd and Clevis. Its drives are files that the test reads,
and its TPM is swtpm. Its shell prefers a `mount` of its own, so a test names /bin/mount where the options matter."""

import json
import pathlib
import re
import subprocess

import pytest

from guest import disk_packages, prepare
from guest.host import Host, needs_host
from harness import wait_for

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1200),
    needs_host,
    pytest.mark.skipif(not disk_packages.tools().exists(), reason="needs `make clients`"),
]
DEPLOY = pathlib.Path(__file__).parents[2] / "deploy"
DRIVES = [f"vd{letter}" for letter in "bcdefghijklm"]
MODULES = ["ecb", "xts", "aesni_intel", "dm_crypt", "dm_integrity", "xxhash_generic", "btrfs"]
TANG = "http://127.0.0.1:7500"
TABLES = "cat /etc/fstab /etc/crypttab"


class DiskHost(Host):
    tools = staticmethod(disk_packages.tools)

    def __init__(self, folder: pathlib.Path):
        self.drives = {f"/dev/{name}": folder / name for name in DRIVES}
        self.unused, self.tpm_socket = list(self.drives), folder / "tpm"
        for drive in self.drives.values():
            with drive.open("wb") as file:
                file.truncate(2 << 30)
        modules = prepare.module_order(prepare.system(), MODULES)
        files = {"usr/sbin/bixi-encrypt-disk": DEPLOY / "encrypt-disk"} | {f"lib/modules/{module.name}": module for module in modules}
        tpm = [*prepare.run_by(self.tools()), self.tools() / "usr/bin/swtpm", "socket", "--tpm2", "--tpmstate", f"dir={folder}"]
        tpm[2] += f":{self.tools()}/usr/lib/x86_64-linux-gnu/swtpm"
        self.tpm = subprocess.Popen([*tpm, "--ctrl", f"type=unixio,path={self.tpm_socket}"])
        try:
            wait_for("the TPM listens", self.tpm_socket.exists)
            super().__init__(folder / "guest", files=files)
        except BaseException:
            self.end_tpm()
            raise
        self.modules = [module.stem for module in modules]

    def __exit__(self, *_):
        super().__exit__()
        self.end_tpm()

    def end_tpm(self) -> None:
        self.tpm.kill()
        self.tpm.wait()

    def machine(self) -> list:
        drives = [word for drive in self.drives.values() for word in ("-drive", f"file={drive},format=raw,if=virtio,cache=unsafe")]
        tpm = ["-chardev", f"socket,id=tpm,path={self.tpm_socket}", "-tpmdev", "emulator,id=tpm,chardev=tpm", "-device", "tpm-tis,tpmdev=tpm"]
        return [*super().machine(), *drives, *tpm]

    def set_up(self) -> None:
        for name in self.modules:
            self.run(f"[ -e /sys/module/{name.replace('-', '_')} ] || insmod /lib/modules/{name}.ko")
        self.write("/etc/profile.bixi", "export DM_DISABLE_UDEV=1 HOME=/root")
        self.write("/etc/passwd", "root:x:0:0::/root:/bin/sh\nbixi:x:990:990::/:/bin/false\ntss:x:991:991::/:/bin/false")
        self.write("/etc/group", "root:x:0:\nbixi:x:990:\ntss:x:991:")
        # An installed system has /lib within /usr, and the dictionary with which Clevis checks the keys that it makes.
        self.run("ln -s /usr/lib/x86_64-linux-gnu/cryptsetup /lib/x86_64-linux-gnu/; mkdir -p /var/cache/cracklib")
        self.run("echo password | cracklib-packer /var/cache/cracklib/cracklib_dict")
        # The last line of a table need not end with a newline.
        self.run("ln -s /proc/self/fd /dev/fd; ln -s fd/0 /dev/stdin; printf '# tables' | tee /etc/fstab >/etc/crypttab; echo secret >/root/key")

    def drive(self) -> str:
        return self.unused.pop(0)

    def luks(self) -> str:
        """Opens LUKS on a new drive."""
        drive = self.drive()
        name = f"luks-{drive[-3:]}"
        self.run(f"cryptsetup luksFormat -q --pbkdf pbkdf2 --pbkdf-force-iterations 1000 {drive} /root/key")
        self.run(f"cryptsetup open -d /root/key {drive} {name}")
        return f"/dev/mapper/{name}"

    def doctor(self, *argv: str) -> dict:
        return json.loads(self.attempt(f"bixi doctor --output json {' '.join(argv)} 2>/dev/null")[1])

    def answer(self, directory: str) -> str:
        return next(one["state"] for one in self.doctor(directory)["encryption"] if one["used_for"] == "data")

    def holds(self, drive: str, mark: str) -> bool:
        return subprocess.run(["grep", "-qzF", mark, self.drives[drive]], check=False).returncode == 0

    def close(self, directory: str) -> None:
        self.run(f"mapping=$(findmnt -no SOURCE {directory}); umount {directory}; cryptsetup close $mapping")

    def boot(self) -> str:
        """Starts systemd and udev in namespaces of their own. Returns what runs a command there."""
        self.run("tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id; ln -s /dev/null /etc/systemd/system/getty.target")
        self.spawn("boot", "env -i /usr/bin/unshare --pid --fork --mount-proc /lib/systemd/systemd --unit=multi-user.target")
        pids = wait_for("systemd runs", lambda: self.attempt("pidof systemd")[1].split(), pause=0.5)
        return f"/usr/bin/nsenter --target {min(map(int, pids))} --mount --pid"


@pytest.fixture(scope="module")
def guest(tmp_path_factory):
    with DiskHost(tmp_path_factory.mktemp("disks")) as guest:
        guest.set_up()
        yield guest


def store_marks(guest: DiskHost, directory: str, flags: str = "") -> str:
    """Stores a tiny and a large object with marked names and bodies. Returns what `bixi status` says."""
    access = f"export BIXI_CREDENTIALS={directory}/data/credentials BIXI_ADMIN_ADDR=127.0.0.1:9001"
    guest.spawn("server", f"env XDG_STATE_HOME={directory}/state bixi server {directory}/data --bucket marked-bucket {flags}")
    said = guest.run(f"""
        {access}; pid=$(cat /tmp/server.pid)
        until bixi status >/dev/null 2>&1; do kill -0 $pid || {{ cat /tmp/server.log; exit 1; }}; sleep 1; done
        echo marked-tiny-body >/tmp/tiny; (head -c 300000 /dev/urandom; echo marked-large-body; head -c 300000 /dev/urandom) >/tmp/large
        for size in tiny large; do bixi object cp /tmp/$size s3://marked-bucket/marked-name-$size >/dev/null 2>&1; done
        while bixi status | grep -q 'At rest.*too old'; do sleep 1; done; bixi status
        kill $pid; while [ -e /proc/$pid/fd/0 ]; do sleep 0.2; done; sync""")
    return re.search(r"At rest +(.*)", said)[1]


def test_marked_names_and_bodies_are_on_the_raw_device_only_without_luks(guest):
    plain, encrypted = guest.drive(), guest.drive()
    guest.run(f"mkfs.ext4 -q {plain}; mkdir /plain; mount {plain} /plain; bixi-encrypt-disk {encrypted} /encrypted --tpm")
    assert "/plain/data" in guest.run("XDG_STATE_HOME=/encrypted/state bixi server /plain/data --require-encrypted-disks && exit 1; true")
    assert guest.run("ls /plain") == "lost+found"
    assert store_marks(guest, "/plain").startswith("Not encrypted: 2 of 2")
    assert store_marks(guest, "/encrypted", "--require-encrypted-disks").startswith("Encrypted: ")
    marks = ["marked-bucket", "marked-name-tiny", "marked-tiny-body", "marked-large-body"]
    for directory, drive in ("/plain", plain), ("/encrypted", encrypted):
        secret = guest.run(f". {directory}/data/credentials; echo $secret_key")
        assert [guest.holds(drive, mark) for mark in [*marks, secret]] == [drive == plain] * 5


def test_a_plain_member_below_lvm_is_found(guest):
    lvm = "--config 'activation { udev_sync=0 udev_rules=0 } devices { obtain_device_list_from_udev=0 }'"
    member, plain = guest.luks(), guest.drive()
    guest.run(f"vgcreate {lvm} group {member} {plain}; lvcreate {lvm} -n volume -L 400M group {member}")
    guest.run("mkfs.xfs -q /dev/mapper/group-volume; mkdir /lvm; mount /dev/mapper/group-volume /lvm")
    assert guest.answer("/lvm/new") == "encrypted"
    guest.run(f"lvextend {lvm} -L +8M group/volume {plain}")
    assert guest.answer("/lvm/new") == "plain"


def test_dm_integrity_is_not_taken_for_encryption(guest):
    drive = guest.drive()
    guest.run(f"integritysetup format -q --no-wipe {drive}; integritysetup open {drive} checked")
    guest.run("dd if=/dev/zero of=/dev/mapper/checked bs=1M count=32 oflag=direct; mkfs.ext4 -qF -b 4096 /dev/mapper/checked 32M")
    guest.run("mkdir /checked; mount /dev/mapper/checked /checked")
    assert guest.run("dmsetup info -c --noheadings -o uuid checked").startswith("CRYPT-")
    assert guest.answer("/checked/new") == "plain"


def test_every_device_of_a_btrfs_counts_and_so_does_swap(guest):
    member, plain = guest.luks(), guest.drive()
    guest.run(f"mkswap {member}; mkswap {plain}; swapon {member} {plain}")
    swaps = [one["cause"]["values"]["path"] for one in guest.doctor("/root/new")["findings"] if one["code"].startswith("swap_")]
    assert swaps == [plain]
    guest.run(f"swapoff {member} {plain}; mkfs.btrfs -qf {member}; mkdir /btrfs; mount {member} /btrfs; btrfs subvolume create /btrfs/sub")
    assert guest.answer("/btrfs/sub/new") == "encrypted"
    guest.run(f"btrfs device add -f {plain} /btrfs")
    assert guest.answer("/btrfs/sub/new") == "plain"


def test_the_script_refuses_what_may_hold_data_and_takes_back_a_failed_run(guest):
    drive, tables = guest.drive(), guest.run(TABLES)

    def refusal(arguments: str = f"{drive} /new --tpm") -> str:
        digest = f"head -c 20M {drive} | cksum"
        before, said = guest.run(digest), guest.run(f"bixi-encrypt-disk {arguments}", code=2)
        assert (guest.run(digest), guest.run(TABLES)) == (before, tables)
        return said

    guest.run(f"mkfs.ext4 -q {drive}; mount -o ro {drive} /mnt")
    assert "is mounted at /mnt" in refusal()
    guest.run("umount /mnt")
    assert "has a signature (ext4)" in refusal()
    guest.run(f"wipefs -aq {drive}; mkswap {drive}")
    assert "has a signature (swap)" in refusal()
    guest.run(f"wipefs -aq {drive}; printf '\\125\\252' | dd of={drive} bs=1 seek=510")
    assert "has a signature (dos)" in refusal()
    guest.run(f"wipefs -aq {drive}; dmsetup create holder --table '0 2048 linear {drive} 0'")
    assert "is held by" in refusal()
    guest.run("dmsetup remove holder")
    assert "not a block device" in refusal("/root/key /new --tpm")
    assert "not empty" in refusal(f"{drive} /etc --tpm")
    assert "misread" in refusal(f"{drive} '/a b' --tpm")
    assert "no Tang server answers" in refusal(f"{drive} /new --tang http://127.0.0.1:1")
    assert "usage" in refusal(f"{drive} /new")

    guest.run("/bin/mount --bind -o ro /etc/fstab /etc/fstab")
    said = guest.run(f"bixi-encrypt-disk {drive} /new --tpm", code=1)
    guest.run("umount /etc/fstab")
    assert "writing /etc/crypttab and /etc/fstab failed" in said and "is empty again" in said and "Recovery" not in said
    assert guest.run(TABLES).replace("\n", "") == tables.replace("\n", "")
    assert guest.run(f"wipefs {drive}; ls /sys/block/{drive[-3:]}/holders; test ! -e /new") == ""


def test_a_disk_of_the_script_is_opened_by_its_recovery_key_and_never_formatted_again(guest):
    drive = guest.drive()
    key = re.search(r"Recovery key: (\S+)", guest.run(f"bixi-encrypt-disk {drive} /first --tpm"))[1]
    assert guest.run("echo kept >/first/file; stat -c '%U %a' /first") == "bixi 700"
    guest.close("/first")
    assert "has a signature (crypto_LUKS)" in guest.run(f"bixi-encrypt-disk {drive} /new --tpm", code=2)
    assert "/etc/fstab has a line" in guest.run(f"bixi-encrypt-disk {guest.unused[0]} /first --tpm", code=2)
    guest.run(f"echo {key} | cryptsetup open --disable-external-tokens {drive} recovered; mount /dev/mapper/recovered /first")
    assert guest.run("cat /first/file") == "kept"


def test_a_boot_unlocks_disks_by_the_tpm_and_by_tang_before_the_service_starts(tmp_path):
    with DiskHost(tmp_path) as guest:
        guest.set_up()
        by_tpm, by_tang = guest.drive(), guest.drive()
        tang = "socat TCP-LISTEN:7500,bind=127.0.0.1,fork,reuseaddr 'EXEC:/usr/libexec/tangd /tang'"
        guest.run("mkdir /tang; /usr/libexec/tangd-keygen /tang")
        guest.spawn("tang", tang)
        guest.run(f"until curl -sf {TANG}/adv; do sleep 0.2; done; bixi-encrypt-disk {by_tpm} /disk1 --tpm")
        assert guest.run("tang-show-keys 7500") in guest.run(f"bixi-encrypt-disk {by_tang} /disk2 --tang {TANG}")
        guest.close("/disk1")
        guest.close("/disk2")
        guest.run("kill $(cat /tmp/tang.pid)")
        guest.run(f"clevis luks unlock -d {by_tang} -n stolen", code=1)
        guest.spawn("tang", tang)

        guest.write("/etc/systemd/system/bixi.service", (DEPLOY / "bixi.service").read_text())
        guest.write("/etc/systemd/system/bixi.service.d/tpm.conf", "[Service]\nSupplementaryGroups=tss")
        # It fails unless it can open the TPM.
        guest.write("/usr/local/bin/wrap", '#!/bin/bash -e\n: <>/dev/tpmrm0\n[ "$1" = wrap ] && exec tr 0-9a-f g-v || exec tr g-v 0-9a-f')
        settings = re.sub(r"#(?=BIXI_REQUIRE|STATE_DIRECTORY|BIXI_KEY_COMMAND)", "", (DEPLOY / "bixi.default").read_text())
        guest.write("/etc/default/bixi", settings.replace("/var/lib/bixi/data", "/disk1 /disk2"))
        guest.run("chmod +x /usr/local/bin/wrap; systemctl enable bixi")
        booted = guest.boot()

        def encryption() -> dict | None:
            code, said = guest.attempt(f"{booted} bixi encryption --output json")
            return json.loads(said) if code == 0 and json.loads(said)["nodes"][0]["reported"] else None

        try:
            found = wait_for("the service has started", encryption, patience=300, pause=3)
        finally:
            print(guest.attempt(f"{booted} journalctl --no-pager | tail -n 150")[1])
        (node,) = found["nodes"]
        assert (found["disks"]["state"], found["disks"]["encrypted"], found["findings"]) == ("encrypted", 3, [])
        assert node["requires_encrypted_disks"] and node["root_key"]["holder"] == "command" and node["root_key"]["name"]
        assert guest.run(f"{booted} systemctl show bixi --value -p NRestarts -p LimitCORE").split() == ["0", "0"]
