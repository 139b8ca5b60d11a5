//! Names of a store's files.

/// The first data file.
pub const DATA: &str = "data";
/// The checkpoint of a store below feature level 14.
pub const CHECKPOINT: &str = "checkpoint";

/// A data file behind the first. Its name says where it belongs, so that the records can be found without any other
/// file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FurtherFile {
    /// Counts from 1.
    pub number: u32,
    /// The number of the first slot in this file.
    pub first_slot: u64,
}

impl FurtherFile {
    pub fn name(self) -> String {
        format!("data-{}-{}", self.number, self.first_slot)
    }

    /// `None` for any other name.
    pub fn parse(name: &str) -> Option<FurtherFile> {
        let (number, first_slot) = name.strip_prefix("data-")?.split_once('-')?;
        let file = FurtherFile { number: number.parse().ok()?, first_slot: first_slot.parse::<u32>().ok()?.into() };
        (file.number > 0 && file.first_slot > 0 && file.name() == name).then_some(file)
    }
}

pub fn base_name(generation: u64) -> String {
    format!("checkpoint-{generation}")
}

pub fn journal_name(generation: u64) -> String {
    format!("journal-{generation}")
}

/// The generation of a base or a journal; `None` for any other name.
pub fn generation_of(name: &str) -> Option<u64> {
    let generation = name.rsplit_once('-')?.1.parse().ok()?;
    (name == base_name(generation) || name == journal_name(generation)).then_some(generation)
}

/// Whether a store writes a file of this name.
pub fn is_store_file(name: &str) -> bool {
    is_data_file(name) || name == CHECKPOINT || generation_of(name).is_some()
}

/// Whether a file of this name holds slots.
pub fn is_data_file(name: &str) -> bool {
    name == DATA || FurtherFile::parse(name).is_some()
}

#[cfg(test)]
mod tests {
    use super::{FurtherFile, generation_of, is_store_file};

    #[test]
    fn only_names_that_a_store_writes_are_its_own() {
        assert_eq!(FurtherFile::parse("data-2-524288"), Some(FurtherFile { number: 2, first_slot: 524_288 }));
        assert_eq!((generation_of("checkpoint-7"), generation_of("journal-8")), (Some(7), Some(8)));
        for name in ["data-1", "data-0-5", "data-01-5", "data-1-5.bak", "journal-+1", "journal-", "log-1", "state-1"] {
            assert!(!is_store_file(name), "{name}");
        }
    }
}
