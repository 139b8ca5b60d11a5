//! The JSON files of a directory (`members`, `directories`, `node.json`, `tls.json`, `authority.json`): replaced
//! atomically, and with a checksum, so that no flipped bit passes for another address or generation.

use std::path::Path;

use platform::Platform;
use platform::disk::Disk;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::checked_json::{decode, encode};
use super::copies;
use super::identity::DataDir;
use crate::NodeError;

/// Reads a file of a directory; `None` if it does not exist. Fails if it is unreadable or damaged, and has no sound copy.
pub async fn read<T: DeserializeOwned>(disk: &Disk, name: &str) -> Result<Option<T>, NodeError> {
    let path = disk.path().join(name);
    let failed = |error: &dyn std::fmt::Display| {
        NodeError::new(format!(
            "{}: {error}; see docs/runbooks/replica-damaged.md for how to replace it",
            path.display()
        ))
    };
    let bytes = copies::read(disk, name).await.map_err(|error| failed(&error))?;
    bytes.map(|bytes| decode(bytes.expose())).transpose().map_err(|error| failed(&error))
}

/// Reads a file in a directory that may not exist, and is not opened. `None` if it is absent, unreadable or damaged.
pub async fn peek<T: DeserializeOwned>(platform: &Platform, path: &Path) -> Option<T> {
    decode(&platform.peek_file(path).await?).ok()
}

/// Replaces a file of a directory, durably and whole, readable by its owner alone.
pub async fn write<T: Serialize>(disk: &Disk, name: &str, value: &T) -> Result<(), NodeError> {
    let failed =
        |error: &dyn std::fmt::Display| NodeError::new(format!("{}: {error}", disk.path().join(name).display()));
    let text = encode(value).map_err(|error| failed(&error))?;
    copies::write(disk, name, &text).await.map_err(|error| failed(&error))
}

/// Reads a file that every directory has a copy of, and returns the first intact copy with its directory. Damaged
/// copies are overwritten; after a crash the next start does that. Fails if a copy is damaged and none is intact.
pub async fn read_copies<'a, T: Serialize + DeserializeOwned>(
    data_dirs: &'a [DataDir],
    name: &str,
) -> Result<Option<(&'a Disk, T)>, NodeError> {
    let mut found = None;
    let mut damaged = Vec::new();
    for data_dir in data_dirs {
        match read::<T>(&data_dir.disk, name).await {
            Ok(None) => {}
            Ok(Some(value)) => {
                found.get_or_insert((&data_dir.disk, value));
            }
            Err(error) => damaged.push((&data_dir.disk, error)),
        }
    }
    let Some((disk, value)) = found else {
        return damaged.into_iter().next().map_or(Ok(None), |(_, error)| Err(error));
    };
    for (other, error) in damaged {
        tracing::warn!(%error, "replaced by the copy in {}", disk.path().display());
        if let Err(error) = write(other, name, &value).await {
            tracing::warn!(%error, "this copy stays damaged");
        }
    }
    Ok(Some((disk, value)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{decode, encode};
    use crate::directories::identity::Members;

    fn members() -> Members {
        Members::of(&BTreeMap::from([(0xab, "10.0.0.1:9100".to_owned()), (7, "10.0.0.2:9100".to_owned())]))
    }

    #[test]
    fn every_flipped_bit_of_a_document_is_seen() {
        let text = encode(&members()).expect("written");
        assert_eq!(decode::<Members>(&text).expect("read"), members());
        for bit in 0..text.len() * 8 {
            let mut flipped = text.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            // The checksum does not cover the two line feeds, but a flip turns them into bytes that are refused.
            assert!(decode::<Members>(&flipped).is_err(), "bit {bit} of {}", text.len() * 8);
        }
    }

    #[test]
    fn files_without_a_checksum_are_read_and_older_programs_read_ours() {
        let plain = serde_json::to_vec_pretty(&members()).expect("written");
        assert_eq!(decode::<Members>(&plain).expect("read"), members());
        assert_eq!(decode::<Members>(&[&plain[..], b"\n"].concat()).expect("read"), members());
        let text = encode(&members()).expect("written");
        assert_eq!(serde_json::from_slice::<Members>(&text).expect("read"), members());
        let changed = String::from_utf8(text).expect("text").replace("9100", "9200");
        let refused = decode::<Members>(changed.as_bytes()).expect_err("changed by hand").to_string();
        assert!(refused.contains("remove all blanks"), "{refused}");
        assert!(decode::<Members>(changed.trim_end().as_bytes()).is_ok());
    }

    #[test]
    fn golden_bytes_of_a_check() {
        let text = encode(&1u8).expect("written");
        let check: String = text[2..66].iter().map(|byte| if *byte == b'\t' { '1' } else { '0' }).collect();
        assert_eq!((&text[..2], &text[66..]), (&b"1\n"[..], &b"\n"[..]));
        assert_eq!(u64::from_str_radix(&check, 2), Ok(types::checksum::crc64(b"1")));
    }
}
