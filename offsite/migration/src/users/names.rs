//! Chooses IAM names for MinIO's entities. Names that differ in MinIO may collide in IAM, which ignores case and allows
//! fewer characters.

use std::collections::BTreeSet;

use types::checksum::crc32;

/// The longest name of a user. Groups and policies may have 128 characters.
pub const USER_LEN_MAX: usize = 64;
pub const OTHER_LEN_MAX: usize = 128;

/// The names of one kind of entity.
pub struct Names {
    /// The names that are already in use, in lower case.
    taken: BTreeSet<String>,
    len_max: usize,
}

impl Names {
    /// Begins with the names that the account has.
    pub fn new<'a>(present: impl Iterator<Item = &'a String>, len_max: usize) -> Names {
        Names { taken: present.map(|name| name.to_ascii_lowercase()).collect(), len_max }
    }

    /// The name itself if it is valid, and free or `is_own`. Otherwise one that ends in a checksum of name and `content`,
    /// so that every run chooses the same.
    pub fn choose(&mut self, name: &str, content: &str, is_own: impl Fn(&str) -> bool) -> String {
        let is_valid = (1..=self.len_max).contains(&name.len()) && name.chars().all(is_allowed);
        if is_valid && (self.taken.insert(name.to_ascii_lowercase()) || is_own(name)) {
            return name.to_owned();
        }
        with_checksum(name, content, self.len_max)
    }
}

/// A valid name that begins like `name`, and ends in a checksum of name and `content`.
pub fn with_checksum(name: &str, content: &str, len_max: usize) -> String {
    let suffix = format!("-{:08x}", crc32(format!("{name}{content}").as_bytes()));
    let letters = name.chars().map(|letter| if is_allowed(letter) { letter } else { '_' });
    letters.take(len_max - suffix.len()).chain(suffix.chars()).collect()
}

/// Whether a name or an access key may have this character.
pub fn is_allowed(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || "+=,.@_-".contains(letter)
}
