//! The cipher of an encrypted volume, and the blocks it works on.

use std::rc::Rc;

use crypto::suite::{BLOCK, BlockSuite, Suite};
use proto::volume::VolumeRow;

use super::admin::named;
use super::convert::meta_error;
use super::error::VolumeError;
use crate::meta::MetaClient;

/// A volume's cipher, with its key.
pub(crate) type Cipher = Rc<dyn BlockSuite>;

/// The cipher of a volume; `None` if it is not encrypted. The leader unwraps the key.
///
/// # Errors The root key is missing or wrong, the cipher is unknown, no leader in time.
pub(crate) async fn cipher_of(meta: &MetaClient, row: &VolumeRow) -> Result<Option<Cipher>, VolumeError> {
    let Some(encryption) = &row.encryption else { return Ok(None) };
    let unknown = || VolumeError::Refused(format!("the cipher of volume {} is unknown to this version", row.name));
    let suite = Suite::of_number(encryption.suite).ok_or_else(unknown)?;
    let (number, key) = match meta.volume_key(row.id()).await {
        Ok(known) => known,
        // It may have been deleted since its row was read.
        Err(error) => {
            let is_there = named(meta, &row.name).await?.id == row.id;
            return Err(if is_there { meta_error(error) } else { VolumeError::no_volume(&row.name) });
        }
    };
    if number != encryption.number {
        return Err(VolumeError::Damaged(format!("the key that came is not that of volume {}", row.name)));
    }
    let cipher = suite.cipher(&key);
    let cipher = cipher.map_err(|error| VolumeError::Damaged(format!("volume {}: {error}", row.name)))?;
    Ok(Some(Rc::from(cipher)))
}

/// Widens `start..end` to whole cipher blocks.
pub(crate) fn blocks(start: u64, end: u64) -> (u64, u64) {
    (start / BLOCK * BLOCK, end.next_multiple_of(BLOCK))
}

#[cfg(test)]
mod tests {
    use super::blocks;

    #[test]
    fn a_range_widens_to_whole_blocks() {
        assert_eq!(blocks(0, 16), (0, 16));
        assert_eq!(blocks(15, 17), (0, 32));
        assert_eq!(blocks(16, 17), (16, 32));
        assert_eq!(blocks(33, 33), (32, 48));
    }
}
