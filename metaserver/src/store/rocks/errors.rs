//! Tells damage from RocksDB's other errors. The C interface gives only their text.

use rocksdb::{DB, Error, ErrorKind};

use crate::store::StoreFault;

/// How RocksDB names an attempt to read a file.
const READS: [&str; 4] = ["While pread", "While reading", "for random read", "read failed"];
/// Reasons for a failed read that lie in the process and not in the file.
const SHORTAGES: [&str; 3] = ["Too many open files", "allocate memory", "Permission denied"];

/// The fault of `what`. A compaction that has met damage fails the next write or flush with its error.
pub(super) fn fault_of(db: &DB, what: &str, error: &Error) -> StoreFault {
    match shows_damage(&error.kind(), error.as_ref()) {
        // The errors of blob files name no file.
        true => StoreFault::damage(format_args!("{what} in {}: {error}", db.path().display())),
        false => StoreFault::of(what, error),
    }
}

fn shows_damage(kind: &ErrorKind, text: &str) -> bool {
    let names = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    match kind {
        // A flipped bit where no checksum is looks like a format of the future.
        ErrorKind::Corruption | ErrorKind::NotSupported => true,
        ErrorKind::IOError => names(&READS) && !names(&SHORTAGES),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::{ErrorKind, shows_damage};

    #[test]
    fn unreadable_file_is_damage_and_a_full_disk_or_a_lack_of_descriptors_is_not() {
        for (text, is_damage) in [
            ("While pread offset 0 len 4096: /d/000009.blob: Input/output error", true),
            ("No such file or directory: While open a file for random read: /d/000008.sst", true),
            ("While open a file for random read: /d/000008.sst: Too many open files", false),
            ("No space left on device: While appending to file: /d/000010.sst", false),
            ("While fsync: /d/000010.sst: Input/output error", false),
        ] {
            assert_eq!(shows_damage(&ErrorKind::IOError, text), is_damage, "{text}");
        }
        assert!(!shows_damage(&ErrorKind::Incomplete, "no blocking io"));
    }
}
