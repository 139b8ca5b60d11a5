//! The master key of a repository, what it seals, and the files that keep it under a passphrase.

use crypto::hash::{hex_decode, hex_encode};
use crypto::secret::Secret;
use crypto::suite::poly1305_aes::{KEY_LEN, NONCE_LEN, Poly1305AesKey, ScryptCosts};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::Damaged;
use crate::id::Id;

pub type Nonce = [u8; NONCE_LEN];

/// 64 MiB of memory for each guess of the passphrase.
const COSTS: ScryptCosts = ScryptCosts { n: 1 << 16, r: 8, p: 2 };
/// The first byte of a file whose JSON is compressed.
const COMPRESSED: u8 = 2;
const COMPRESSION_LEVEL: i32 = 3;
/// No file or blob is longer in plain text.
const PLAIN_LEN_MAX: usize = 1 << 30;

#[derive(Clone)]
pub struct MasterKey(Poly1305AesKey);

/// A blob as it lies in a pack.
pub struct SealedBlob {
    pub bytes: Vec<u8>,
    /// Present if it is compressed.
    pub plain_len: Option<u32>,
}

#[derive(Serialize, Deserialize)]
struct KeyFile {
    created: String,
    #[serde(default)]
    username: String,
    #[serde(default)]
    hostname: String,
    kdf: String,
    #[serde(rename = "N")]
    n: u64,
    r: u32,
    p: u32,
    #[serde(with = "crate::base64")]
    salt: Vec<u8>,
    #[serde(with = "crate::base64")]
    data: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
struct KeyParts {
    mac: MacParts,
    #[serde(with = "crate::base64")]
    encrypt: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
struct MacParts {
    #[serde(with = "crate::base64")]
    k: Vec<u8>,
    #[serde(with = "crate::base64")]
    r: Vec<u8>,
}

impl MasterKey {
    pub fn new(random: [u8; KEY_LEN]) -> MasterKey {
        MasterKey(Poly1305AesKey(Secret::new(random)))
    }

    pub fn to_hex(&self) -> Secret<String> {
        Secret::new(hex_encode(self.0.0.expose()))
    }

    pub fn from_hex(hex: &str) -> Option<MasterKey> {
        Some(MasterKey::new(hex_decode(hex)?.try_into().ok()?))
    }

    /// Returns the bytes of a key file for `keys/`. This function and the next derive a key from the passphrase, which
    /// takes a fraction of a second.
    pub fn to_key_file(&self, passphrase: &str, salt: [u8; 64], nonce: Nonce, now_ms: u64) -> Vec<u8> {
        let bytes = self.0.0.expose();
        let ScryptCosts { n, r, p } = COSTS;
        let mac = MacParts { k: bytes[32..48].to_vec(), r: bytes[48..].to_vec() };
        let parts = Secret::new(to_json(&KeyParts { mac, encrypt: bytes[..32].to_vec() }));
        let outer = Poly1305AesKey::of_passphrase(passphrase.as_bytes(), &salt, COSTS).expect("our own costs");
        to_json(&KeyFile {
            created: crate::times::format_ms(now_ms),
            username: "bixi".into(),
            hostname: "bixi".into(),
            kdf: "scrypt".into(),
            n,
            r,
            p,
            salt: salt.to_vec(),
            data: outer.seal(nonce, parts.expose()),
        })
    }

    /// `None` if the passphrase is another, or the file is damaged.
    pub fn of_key_file(file: &[u8], passphrase: &str) -> Option<MasterKey> {
        let KeyFile { n, r, p, salt, data, .. } = serde_json::from_slice(file).ok()?;
        let outer = Poly1305AesKey::of_passphrase(passphrase.as_bytes(), &salt, ScryptCosts { n, r, p })?;
        let KeyParts { mac, encrypt } = serde_json::from_slice(Secret::new(outer.open(&data)?).expose()).ok()?;
        Some(MasterKey::new([encrypt, mac.k, mac.r].concat().try_into().ok()?))
    }

    /// Without compression, as the config and the header of a pack are stored.
    pub fn seal(&self, nonce: Nonce, plain: &[u8]) -> Vec<u8> {
        self.0.seal(nonce, plain)
    }

    /// The bytes of an index, snapshot or lock file.
    pub fn seal_file(&self, nonce: Nonce, content: &impl Serialize) -> Vec<u8> {
        self.seal(nonce, &[&[COMPRESSED][..], &compress(&to_json(content))].concat())
    }

    /// Decrypts and parses an index, snapshot, lock or config file.
    pub fn open_file<T: DeserializeOwned>(&self, sealed: &[u8]) -> Result<T, Damaged> {
        let plain = self.open(sealed)?;
        let json = match plain.split_first() {
            Some((&COMPRESSED, compressed)) => decompress(compressed, 0)?,
            _ => plain,
        };
        serde_json::from_slice(&json).map_err(|_| Damaged("its JSON is malformed"))
    }

    /// Compresses and seals bytes that are no file of restic's.
    pub fn seal_bytes(&self, nonce: Nonce, plain: &[u8]) -> Vec<u8> {
        self.seal(nonce, &compress(plain))
    }

    pub fn open_bytes(&self, sealed: &[u8]) -> Result<Vec<u8>, Damaged> {
        decompress(&self.open(sealed)?, 0)
    }

    /// It is compressed if that makes it shorter.
    pub fn seal_blob(&self, nonce: Nonce, plain: &[u8]) -> SealedBlob {
        let compressed = compress(plain);
        if compressed.len() < plain.len() {
            SealedBlob { bytes: self.seal(nonce, &compressed), plain_len: Some(plain.len() as u32) }
        } else {
            SealedBlob { bytes: self.seal(nonce, plain), plain_len: None }
        }
    }

    /// The plain bytes, which are checked against the id.
    pub fn open_blob(&self, id: Id, sealed: &[u8], plain_len: Option<u32>) -> Result<Vec<u8>, Damaged> {
        let opened = self.open(sealed)?;
        let plain = match plain_len {
            Some(len) => decompress(&opened, len as usize)?,
            None => opened,
        };
        if Id::of(&plain) == id { Ok(plain) } else { Err(Damaged("its bytes have another hash")) }
    }

    pub(crate) fn open(&self, sealed: &[u8]) -> Result<Vec<u8>, Damaged> {
        self.0.open(sealed).ok_or(Damaged("its bytes have changed, or another key has sealed them"))
    }
}

pub(crate) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("these types have no map, so they are always JSON")
}

fn compress(plain: &[u8]) -> Vec<u8> {
    zstd::bulk::compress(plain, COMPRESSION_LEVEL).expect("any bytes can be compressed")
}

fn decompress(compressed: &[u8], expected_len: usize) -> Result<Vec<u8>, Damaged> {
    use std::io::Read as _;
    let mut plain = Vec::with_capacity(expected_len.min(PLAIN_LEN_MAX));
    let reader = zstd::stream::read::Decoder::with_buffer(compressed);
    match reader.and_then(|reader| reader.take(PLAIN_LEN_MAX as u64).read_to_end(&mut plain)) {
        Ok(len) if len < PLAIN_LEN_MAX => Ok(plain),
        _ => Err(Damaged("it cannot be decompressed")),
    }
}

#[cfg(test)]
mod tests {
    use super::{Id, MasterKey};

    #[test]
    fn only_its_passphrase_opens_a_key_file() {
        let key = MasterKey::new(std::array::from_fn(|index| index as u8));
        let file = key.to_key_file("right", [1; 64], [2; 16], 0);
        assert_eq!(MasterKey::of_key_file(&file, "right").expect("opens").to_hex().expose(), key.to_hex().expose());
        assert!(MasterKey::of_key_file(&file, "wrong").is_none() && MasterKey::of_key_file(b"{}", "right").is_none());
    }

    #[test]
    fn a_blob_is_compressed_only_if_that_helps_and_must_have_its_id() {
        let key = MasterKey::new([3; 64]);
        for (plain, plain_len) in [(vec![0; 5000], Some(5000)), (b"short".to_vec(), None)] {
            let sealed = key.seal_blob([1; 16], &plain);
            assert_eq!(sealed.plain_len, plain_len);
            assert!(key.open_blob(Id::of(b"other"), &sealed.bytes, plain_len).is_err());
            assert_eq!(key.open_blob(Id::of(&plain), &sealed.bytes, plain_len), Ok(plain));
        }
    }
}
