//! Each kind of damage is done to a sound tree, and must be reported.

use proto::tree::query::CheckReport;
use proto::tree::rows::Directory;

use crate::inode::Inode;
use crate::sample::{DIRECTORY, FILE, Sample};
use crate::{keys, operations};

fn check(sample: &Sample) -> CheckReport {
    super::run(sample).expect("the rows can be read")
}

fn after_editing(number: u64, edit: fn(&mut Inode)) -> CheckReport {
    let mut sample = Sample::build();
    sample.run(|tree| {
        let mut inode = Inode::load(tree, number)?;
        edit(&mut inode);
        inode.save(tree)
    });
    check(&sample)
}

fn directory(inode: &mut Inode) -> &mut Directory {
    inode.node.directory.as_mut().expect("a directory")
}

#[test]
fn orphan_is_unheld_from_the_end_of_its_session_until_it_is_purged() {
    let mut sample = Sample::build();
    let found = |sample: &Sample| (check(sample).problems, check(sample).unheld_orphans);
    assert_eq!(found(&sample), (vec![], 0));
    sample.has_session_ended = true;
    assert_eq!(found(&sample), (vec![], 1));
    sample.run(|tree| operations::maintain(tree, 100));
    assert_eq!(found(&sample), (vec![], 0));
}

#[test]
fn loss_of_any_row_of_names_inodes_or_content_is_found() {
    let sound = Sample::build();
    let tables = [keys::INODE, keys::DENTRY, keys::COOKIE, keys::PIECE, keys::LINK, keys::ORPHAN, keys::REMOVAL];
    // The orphan's inode is skipped, because an orphan without its inode is the normal state of a half-finished purge.
    for key in sound.rows.keys().filter(|key| tables.contains(&key[0]) && **key != keys::of(keys::INODE, &[5])) {
        let mut sample = sound.clone();
        sample.rows.remove(key);
        assert_ne!(check(&sample).problem_count, 0, "{key:02x?}");
    }
    assert_eq!(check(&Sample { extents: Vec::new(), ..sound }).problem_count, 1);
}

#[test]
fn wrong_counts_and_cycles_are_found() {
    for (report, words) in [
        (after_editing(FILE, |file| file.node.attributes.links = 1), "inode 3 records the link count 1"),
        (after_editing(FILE, |file| file.node.attributes.size += 1), "inode 2 records the usage"),
        (after_editing(FILE, |file| file.node.attributes.size -= 1), "beyond its size"),
        (after_editing(DIRECTORY, |inode| inode.node.attributes.links = 3), "inode 2 records the link count 3"),
        (after_editing(DIRECTORY, |inode| directory(inode).entries = 0), "entry count"),
        (after_editing(DIRECTORY, |inode| directory(inode).usage.files = 0), "inode 1 records the usage"),
        (after_editing(DIRECTORY, |inode| inode.parent = DIRECTORY), "cycle"),
    ] {
        assert!(report.problems.iter().any(|problem| problem.contains(words)), "{words}: {report:?}");
    }
}

#[test]
fn quota_below_the_usage_is_counted_and_no_damage() {
    assert_eq!(after_editing(DIRECTORY, |inode| directory(inode).quota.bytes = 110).over_quota, 0);
    let report = after_editing(DIRECTORY, |inode| directory(inode).quota.bytes = 109);
    assert_eq!((report.over_quota, report.problem_count), (1, 0));
}
