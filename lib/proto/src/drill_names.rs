//! The names of a drill's clones.
//!
//! A clone is called `NAME.drill`. If that is too long, or if something else has that name, the clone gets a hashed name. Users can
//! choose such names too, so only a flag in its row makes a bucket or volume part of a drill.

use types::checksum::crc32;
use types::volume::split_account;

use crate::rows::BucketRow;
use crate::volume::VolumeRow;

pub const SUFFIX: &str = ".drill";
/// The longest name of a bucket, and of a volume without its account.
const NAME_LEN_MAX: usize = 63;

pub fn plain(real: &str) -> String {
    format!("{real}{SUFFIX}")
}

/// The beginning of the real name, and a hash of all of it.
pub fn hashed(real: &str) -> String {
    let ending = format!("-{:08x}{SUFFIX}", crc32(real.as_bytes()));
    let excess = (split_account(real).1.len() + ending.len()).saturating_sub(NAME_LEN_MAX);
    let beginning = real[..real.floor_char_boundary(real.len() - excess)].trim_end_matches(['.', '-']);
    format!("{beginning}{ending}")
}

/// The names that the clone can have, the preferred one first.
pub fn candidates(real: &str) -> impl Iterator<Item = String> + use<> {
    [plain(real), hashed(real)].into_iter().filter(|name| split_account(name).1.len() <= NAME_LEN_MAX)
}

/// The value of [`BucketRow::real_name`] for a clone with the name `stored`.
pub fn to_record(real: &str, stored: &str) -> Option<String> {
    (stored != plain(real)).then(|| real.to_owned())
}

impl BucketRow {
    /// The name that the bucket has on the drill's port; `None` if it is no part of a drill.
    pub fn name_in_drill(&self) -> Option<&str> {
        self.real_name.as_deref().or(self.name.strip_suffix(SUFFIX)).filter(|_| self.is_of_drill)
    }
}

impl VolumeRow {
    /// Whether this is a drill's clone, which is deleted when the drill ends. An operator keeps a clone by renaming it.
    /// Below feature level 24 a rename left the flag set, so the flag alone does not decide.
    pub fn is_drill_clone(&self) -> bool {
        self.is_of_drill && self.name.ends_with(SUFFIX)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use types::names::BucketName;
    use types::volume::VolumeName;

    use super::{BucketRow, candidates, hashed, to_record};

    #[test]
    fn every_name_has_valid_clone_names_of_its_own_that_lead_back_to_it() {
        let mut seen = BTreeSet::new();
        for pattern in ["a", "a.", "bb.", "a-"] {
            for len in 2..=62 {
                let real = format!("{}z", &pattern.repeat(63)[..len]);
                assert_eq!(candidates(&real).count(), if real.len() <= 57 { 2 } else { 1 });
                for name in candidates(&real) {
                    assert!(BucketName::new(&name).is_ok() && seen.insert(name.clone()), "{name}");
                    let row = BucketRow { real_name: to_record(&real, &name), name, ..BucketRow::default() };
                    assert_eq!(row.name_in_drill(), None);
                    assert_eq!(BucketRow { is_of_drill: true, ..row }.name_in_drill(), Some(&real[..]));
                }
                assert!(VolumeName::new(hashed(&format!("tenant/{real}")).strip_prefix("tenant/").unwrap()).is_ok());
            }
        }
    }
}
