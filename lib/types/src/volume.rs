//! Names and sizes of volumes.
//!
//! A volume of the root account is `NAME`, one of another account `ACCOUNT/NAME`. A snapshot adds `@SNAPSHOT`.

use thiserror::Error;

use crate::names::ROOT_ACCOUNT;

/// The largest volume, bytes: 64 TiB.
pub const SIZE_MAX: u64 = 64 << 40;

#[derive(Debug, Error, PartialEq, Eq)]
#[error("volume name {name:?} is not valid: {why}")]
pub struct VolumeNameError {
    /// What was asked for.
    pub name: String,
    /// The rule it breaks.
    pub why: &'static str,
}

/// A valid volume name: 1..=63 of `a-z A-Z 0-9 . _ -`, beginning with a letter or digit. No `@`, which
/// stands between a volume and a snapshot, and no `/`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct VolumeName(String);

impl VolumeName {
    /// Checks a volume name. The error names the rule that is broken.
    pub fn new(name: &str) -> Result<VolumeName, VolumeNameError> {
        let bad = |why| Err(VolumeNameError { name: name.chars().take(80).collect(), why });
        let bytes = name.as_bytes();
        if !(1..=63).contains(&bytes.len()) {
            return bad("length must be 1 to 63");
        }
        if !bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(byte)) {
            return bad("only letters, digits, '.', '_' and '-'");
        }
        if !bytes[0].is_ascii_alphanumeric() {
            return bad("must begin with a letter or digit");
        }
        Ok(VolumeName(name.to_owned()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The account, if the name has one, and the rest.
pub fn split_account(name: &str) -> (Option<&str>, &str) {
    name.split_once('/').map_or((None, name), |(account, rest)| (Some(account), rest))
}

/// The account that owns a volume.
pub fn account_of(name: &str) -> &str {
    split_account(name).0.unwrap_or(ROOT_ACCOUNT)
}

/// The name under which an account's volume is stored.
pub fn in_account(account: &str, name: &str) -> String {
    if account == ROOT_ACCOUNT { name.to_owned() } else { format!("{account}/{name}") }
}

/// The volume and the snapshot of `[ACCOUNT/]VOLUME@SNAPSHOT`. An account's name may have an `@` of its own.
pub fn split_snapshot(name: &str) -> Option<(&str, &str)> {
    let (_, snapshot) = split_account(name).1.split_once('@')?;
    Some((&name[..name.len() - snapshot.len() - 1], snapshot))
}

/// The volume of a name that may be a snapshot's.
pub fn without_snapshot(name: &str) -> &str {
    split_snapshot(name).map_or(name, |(volume, _)| volume)
}

/// The number of a volume whose id is `PARTITION:NUMBER`. No name has a colon.
pub fn parse_id(id: &str) -> Option<u64> {
    let (partition, number) = id.split_once(':')?;
    let partition = partition.parse::<u16>().ok()?;
    let number = number.parse::<u64>().ok()?;
    (number >> 48 == 0).then(|| u64::from(partition) << 48 | number)
}

#[cfg(test)]
mod tests {
    use super::{VolumeName, account_of, in_account, parse_id, split_snapshot};

    #[test]
    fn an_id_is_a_partition_and_a_number() {
        assert_eq!(parse_id("5:3"), Some(5 << 48 | 3));
        assert_eq!(["db", "5:", "65536:1", "0:281474976710656", "5:3@one"].map(parse_id), [None; 5]);
    }

    #[test]
    fn an_at_sign_in_an_account_names_no_snapshot() {
        assert_eq!(split_snapshot("ann@example.com/db"), None);
        assert_eq!(split_snapshot("ann@example.com/db@monday"), Some(("ann@example.com/db", "monday")));
        assert_eq!(split_snapshot("db@monday"), Some(("db", "monday")));
        for account in ["root", "ann@example.com"] {
            assert_eq!(account_of(&in_account(account, "db")), account);
        }
    }

    #[test]
    fn names_that_would_confuse_are_refused() {
        for good in ["a", "vm-01.root", "A_b", &"x".repeat(63)] {
            assert_eq!(VolumeName::new(good).map(|name| name.as_str().to_owned()).as_deref(), Ok(good));
        }
        for bad in ["", "-a", ".a", "a/b", "a@b", "a b", "ä", &"x".repeat(64), "a\0"] {
            assert!(VolumeName::new(bad).is_err(), "{bad:?}");
        }
    }
}
