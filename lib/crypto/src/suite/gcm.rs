//! The authenticated ciphers of objects and their keys: AES-256-GCM, and SM4-GCM (RFC 8998).

use aes_gcm::AesGcm;
use aes_gcm::aead::consts::U12;
use aes_gcm::aead::{AeadInOut, KeyInit};
use ring::aead::{Aad, LessSafeKey, Nonce};
use sm4::Sm4;

use crate::hash::hmac_sha256;
use crate::seal::{NONCE_LEN, OpenError, TAG_LEN, sealing_key};
use crate::secret::Secret;

/// A cipher, by the number under which it is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GcmSuite {
    /// AES-256-GCM, the usual choice.
    Aes256 = 1,
    /// For sites that must use national ciphers.
    Sm4 = 2,
}

impl GcmSuite {
    /// The suite of a stored number; `None` for one of a later version.
    pub fn of_number(number: u32) -> Option<GcmSuite> {
        [GcmSuite::Aes256, GcmSuite::Sm4].into_iter().find(|suite| *suite as u32 == number)
    }

    /// The cipher under the key HMAC-SHA-256(`secret`, `info`). SM4 takes its first 16 bytes.
    pub(crate) fn derive(self, secret: &[u8], info: &[&[u8]]) -> Gcm {
        let key = Secret::new(hmac_sha256(secret, info));
        match self {
            GcmSuite::Aes256 => Gcm::Aes256(Box::new(sealing_key(key.expose()))),
            GcmSuite::Sm4 => Gcm::Sm4(Box::new(AesGcm::new_from_slice(&key.expose()[..16]).expect("SM4's key length"))),
        }
    }
}

/// A cipher with its key.
pub(crate) enum Gcm {
    Aes256(Box<LessSafeKey>),
    Sm4(Box<AesGcm<Sm4, U12>>),
}

impl Gcm {
    /// Encrypts in place and returns the tag. A nonce is used once for each key.
    pub(crate) fn encrypt(&self, nonce: [u8; NONCE_LEN], bytes: &mut [u8]) -> [u8; TAG_LEN] {
        let tag = match self {
            Gcm::Aes256(key) => {
                let tag = key.seal_in_place_separate_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), bytes);
                tag.ok().and_then(|tag| tag.as_ref().try_into().ok())
            }
            Gcm::Sm4(key) => key.encrypt_inout_detached(&nonce.into(), &[], bytes.into()).ok().map(Into::into),
        };
        tag.expect("the text is far below the cipher's 64 GiB")
    }

    /// Checks `ciphertext || tag` and decrypts the ciphertext in place.
    pub(crate) fn decrypt(&self, nonce: [u8; NONCE_LEN], bytes: &mut [u8]) -> Result<(), OpenError> {
        let is_authentic = match self {
            Gcm::Aes256(key) => key.open_in_place(Nonce::assume_unique_for_key(nonce), Aad::empty(), bytes).is_ok(),
            Gcm::Sm4(key) => {
                let (text, tag) = bytes.split_last_chunk_mut::<TAG_LEN>().ok_or(OpenError)?;
                key.decrypt_inout_detached(&nonce.into(), &[], text.into(), &(*tag).into()).is_ok()
            }
        };
        if is_authentic { Ok(()) } else { Err(OpenError) }
    }
}
