//! The layers of made-up machines.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use super::{Kernel, Mount, nearest_existing};
use crate::hardware::Encryption::{self, Encrypted, Plain, Unknown};

/// A tree like procfs and sysfs. It uses the name of a device as its number.
struct Machine {
    root: PathBuf,
}

impl Machine {
    /// A machine with the drives `sda` and `sdb`, and LUKS as `dm-0` on the first.
    fn new(test: &str) -> Machine {
        let machine = Machine { root: std::env::temp_dir().join(format!("bixi-layers-{test}-{}", std::process::id())) };
        machine.block("pci/block/sda", &[]);
        machine.block("pci/block/sdb", &[]);
        machine.mapping("dm-0", "CRYPT-LUKS2-0f3a-first", &["sda"]);
        machine
    }

    fn write(&self, file: &str, content: &str) {
        let path = self.root.join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    fn link(&self, link: &str, target: &str) {
        let path = self.root.join(link);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        symlink(self.root.join(target), path).unwrap();
    }

    fn block(&self, place: &str, members: &[&str]) {
        let name = place.rsplit('/').next().unwrap();
        let place = format!("sys/devices/{place}");
        self.write(&format!("{place}/size"), "1\n");
        self.link(&format!("sys/class/block/{name}"), &place);
        self.link(&format!("sys/dev/block/{name}"), &place);
        for member in members {
            self.link(&format!("{place}/slaves/{member}"), &format!("sys/class/block/{member}"));
        }
    }

    fn mapping(&self, name: &str, uuid: &str, members: &[&str]) {
        self.block(&format!("virtual/block/{name}"), members);
        self.write(&format!("sys/class/block/{name}/dm/uuid"), &format!("{uuid}\n"));
        self.write(&format!("sys/class/block/{name}/dm/name"), uuid.rsplit('-').next().unwrap());
    }

    fn mounted(&self, device: &str, specific: &str) -> Encryption {
        let line = format!("36 35 {device} / /disk rw,noatime shared:1 - {specific}");
        Kernel { root: &self.root }.judge_mount(&Mount::parse(&line).unwrap())
    }

    fn xfs_on(&self, device: &str) -> Encryption {
        self.mounted(device, "xfs /dev/any rw")
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        std::fs::remove_dir_all(&self.root).unwrap();
    }
}

#[test]
fn only_luks_and_plain_mode_count_as_encryption() {
    let machine = Machine::new("kinds");
    machine.mapping("dm-1", "CRYPT-PLAIN-swap", &["sdb"]);
    machine.mapping("dm-2", "CRYPT-INTEGRITY-checked", &["sdb"]);
    machine.mapping("dm-3", "CRYPT-VERITY-77-signed", &["sdb"]);
    machine.mapping("dm-4", "CRYPT-INTEGRITY-above", &["dm-0"]);
    let answers = ["sdb", "dm-0", "dm-1", "dm-2", "dm-3", "dm-4"].map(|device| machine.xfs_on(device));
    assert_eq!(answers, [Plain, Encrypted, Encrypted, Plain, Plain, Encrypted]);
}

#[test]
fn one_plain_branch_makes_a_volume_plain() {
    let machine = Machine::new("branches");
    machine.mapping("dm-1", "CRYPT-LUKS1-11-second", &["sdb"]);
    machine.block("virtual/block/md0", &["dm-0", "dm-1"]);
    machine.block("virtual/block/bcache0", &["dm-0", "sdb"]);
    machine.mapping("dm-2", "LVM-whole", &["md0", "dm-1"]);
    machine.mapping("dm-3", "LVM-mixed", &["md0", "bcache0"]);
    machine.mapping("dm-4", "CRYPT-LUKS2-22-top", &["dm-3"]);
    let answers = ["md0", "bcache0", "dm-2", "dm-3", "dm-4"].map(|device| machine.xfs_on(device));
    assert_eq!(answers, [Encrypted, Plain, Encrypted, Plain, Encrypted]);
}

#[test]
fn a_partition_is_judged_by_its_device() {
    let machine = Machine::new("partitions");
    machine.block("virtual/block/md0", &["dm-0"]);
    for place in ["virtual/block/md0/md0p1", "pci/block/sda/sda2"] {
        machine.block(place, &[]);
        machine.write(&format!("sys/devices/{place}/partition"), "1\n");
    }
    assert_eq!(["md0p1", "sda2"].map(|device| machine.xfs_on(device)), [Encrypted, Plain]);
}

#[test]
fn what_cannot_be_followed_is_unknown() {
    let machine = Machine::new("unknown");
    machine.block("virtual/block/loop0", &[]);
    machine.mapping("dm-1", "LVM-partly", &["dm-0", "loop0"]);
    machine.mapping("dm-2", "LVM-worse", &["loop0", "sdb"]);
    machine.mapping("dm-3", "CRYPT-LUKS2-33-file", &["loop0"]);
    assert_eq!(
        ["loop0", "dm-1", "dm-2", "dm-3"].map(|device| machine.xfs_on(device)),
        [Unknown, Unknown, Plain, Encrypted]
    );
    for specific in ["tmpfs tmpfs rw", "overlay overlay rw,upperdir=/disk", "zfs tank rw", "nfs4 host:/ rw"] {
        assert_eq!(machine.mounted("0:40", specific), Unknown);
    }
}

#[test]
fn a_file_system_that_may_use_a_second_device_is_not_called_encrypted() {
    let machine = Machine::new("second");
    assert_eq!(machine.mounted("dm-0", "xfs /dev/dm-0 rw,logdev=/dev/sdb"), Unknown);
    assert_eq!(machine.mounted("dm-0", "bcachefs /dev/dm-0:/dev/sdb rw"), Unknown);
    machine.write("sys/fs/ext4/dm-0/journal_task", "412\n");
    machine.write("proc/fs/jbd2/sdb/info", "");
    assert_eq!(machine.mounted("dm-0", "ext4 /dev/dm-0 rw"), Unknown);
    machine.write("proc/fs/jbd2/dm-0-8/info", "");
    assert_eq!(machine.mounted("dm-0", "ext4 /dev/dm-0 rw"), Encrypted);
}

#[test]
fn every_device_of_a_btrfs_counts() {
    let machine = Machine::new("btrfs");
    assert_eq!(machine.mounted("0:41", "btrfs /dev/mapper/first rw"), Unknown);
    machine.link("sys/fs/btrfs/5e1f/devices/dm-0", "sys/class/block/dm-0");
    assert_eq!(machine.mounted("0:41", "btrfs /dev/mapper/first rw"), Encrypted);
    machine.link("sys/fs/btrfs/5e1f/devices/sdb", "sys/class/block/sdb");
    assert_eq!(machine.mounted("0:41", "btrfs /dev/mapper/first rw"), Plain);
}

#[test]
fn swap_in_memory_is_left_out() {
    let machine = Machine::new("swap");
    for (name, backing) in [("zram0", "none\n"), ("zram1", "/dev/sdb\n")] {
        machine.block(&format!("virtual/block/{name}"), &[]);
        machine.write(&format!("sys/class/block/{name}/backing_dev"), backing);
    }
    let areas = [
        "/dev/zram0 partition",
        "/dev/zram1 partition",
        "/dev/sdb partition",
        "/dev/dm-0 partition",
        "/no\\040such file",
    ];
    machine.write(
        "proc/swaps",
        &format!("Filename Type Size Used Priority\n{}\n", areas.map(|area| format!("{area} 1024 0 -2")).join("\n")),
    );
    let found: Vec<_> =
        Kernel { root: &machine.root }.swap_areas().into_iter().map(|area| (area.path, area.encryption)).collect();
    let expected = [("/dev/zram1", Unknown), ("/dev/sdb", Plain), ("/dev/dm-0", Encrypted), ("/no such", Unknown)];
    assert_eq!(found, expected.map(|(path, encryption)| (PathBuf::from(path), encryption)));
}

#[test]
fn a_missing_path_is_judged_where_it_would_be_created() {
    let machine = Machine::new("missing");
    machine.link("dangling", "nowhere");
    let root = machine.root.canonicalize().unwrap();
    assert_eq!(nearest_existing(&root.join("new/deeper")), Some(root.clone()));
    assert_eq!(nearest_existing(&root.join("sys/class/block/sda/new")), Some(root.join("sys/devices/pci/block/sda")));
    assert_eq!(nearest_existing(&root.join("new/../../elsewhere")), None);
    assert_eq!(nearest_existing(&root.join("dangling/new")), None);
}

#[test]
fn the_mount_of_a_real_path_is_found() {
    let line = Kernel { root: Path::new("/") }.mount_line(Path::new("/proc/self")).unwrap();
    assert_eq!(Mount::parse(&line).unwrap().file_system, "proc");
}
