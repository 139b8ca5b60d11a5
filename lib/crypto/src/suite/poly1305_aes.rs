//! The cipher of restic repositories: AES-256 in counter mode, authenticated by Poly1305-AES (Bernstein, 2005).
//!
//! ```text
//! nonce, 16 bytes | ciphertext | tag of the ciphertext, 16 bytes
//! ```

use aes::cipher::{BlockCipherEncrypt, KeyInit, KeyIvInit, StreamCipher};
use aes::{Aes128, Aes256};
use poly1305::Poly1305;

use crate::hash::constant_time_eq;
use crate::secret::Secret;

pub const NONCE_LEN: usize = 16;
const TAG_LEN: usize = 16;
/// By how much a sealed text is longer.
pub const OVERHEAD: usize = NONCE_LEN + TAG_LEN;
pub const KEY_LEN: usize = 64;
/// A key file from elsewhere may ask for no more memory and passes than these.
const SCRYPT_BYTES_MAX: u64 = 1 << 30;
const SCRYPT_PASSES_MAX: u32 = 256;

/// The cipher's key of 32 bytes, then the two halves `k` and `r` of the authenticator's.
#[derive(Clone)]
pub struct Poly1305AesKey(pub Secret<[u8; KEY_LEN]>);

/// The costs of scrypt (RFC 7914).
#[derive(Clone, Copy)]
pub struct ScryptCosts {
    pub n: u64,
    pub r: u32,
    pub p: u32,
}

impl Poly1305AesKey {
    /// Derives a key from a passphrase by scrypt, which takes a fraction of a second. Returns `None` if the cost
    /// parameters are invalid or too high.
    pub fn of_passphrase(
        passphrase: &[u8],
        salt: &[u8],
        ScryptCosts { n, r, p }: ScryptCosts,
    ) -> Option<Poly1305AesKey> {
        let bytes = n.checked_add(p.into())?.checked_mul(128 * u64::from(r))?;
        if !n.is_power_of_two() || n < 2 || bytes > SCRYPT_BYTES_MAX || p > SCRYPT_PASSES_MAX {
            return None;
        }
        let costs = scrypt::Params::new(n.ilog2() as u8, r, p).ok()?;
        let mut key = Secret::new([0; KEY_LEN]);
        scrypt::scrypt(passphrase, salt, &costs, key.expose_mut()).ok()?;
        Some(Poly1305AesKey(key))
    }

    /// The nonce must be random.
    pub fn seal(&self, nonce: [u8; NONCE_LEN], text: &[u8]) -> Vec<u8> {
        let mut sealed = Vec::with_capacity(text.len() + OVERHEAD);
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(text);
        self.apply_keystream(nonce, &mut sealed[NONCE_LEN..]);
        let tag = self.tag(nonce, &sealed[NONCE_LEN..]);
        sealed.extend_from_slice(&tag);
        sealed
    }

    /// Verifies and decrypts `sealed`. Returns `None` if it was sealed with another key or has been modified.
    pub fn open(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = sealed.split_first_chunk::<NONCE_LEN>()?;
        let (ciphertext, tag) = rest.split_last_chunk::<TAG_LEN>()?;
        constant_time_eq(tag, &self.tag(*nonce, ciphertext)).then(|| {
            let mut text = ciphertext.to_vec();
            self.apply_keystream(*nonce, &mut text);
            text
        })
    }

    fn apply_keystream(&self, nonce: [u8; NONCE_LEN], bytes: &mut [u8]) {
        let cipher = ctr::Ctr128BE::<Aes256>::new_from_slices(&self.0.expose()[..32], &nonce);
        cipher.expect("the lengths are AES-256's").apply_keystream(bytes);
    }

    fn tag(&self, nonce: [u8; NONCE_LEN], ciphertext: &[u8]) -> [u8; TAG_LEN] {
        let (k, r) = self.0.expose()[32..].split_at(16);
        let mut pad = nonce.into();
        Aes128::new_from_slice(k).expect("the length is AES-128's").encrypt_block(&mut pad);
        let key = Secret::new([r, &pad[..]].concat());
        Poly1305::new_from_slice(key.expose()).expect("the length is Poly1305's").compute_unpadded(ciphertext).into()
    }
}

#[cfg(test)]
mod tests {
    use super::{Poly1305AesKey, ScryptCosts, Secret};

    #[test]
    fn a_changed_byte_or_another_key_does_not_open() {
        let [key, other] = [1, 2].map(|byte| Poly1305AesKey(Secret::new([byte; 64])));
        let sealed = key.seal([7; 16], b"some text");
        assert_eq!(key.open(&sealed).as_deref(), Some(&b"some text"[..]));
        assert_eq!((other.open(&sealed), key.open(&sealed[..31])), (None, None));
        for index in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[index] ^= 1;
            assert_eq!(key.open(&changed), None);
        }
    }

    #[test]
    fn costs_that_would_exhaust_the_server_are_refused() {
        for (n, r, p) in
            [(1 << 40, 8, 1), (1000, 8, 1), (0, 8, 1), (16, 0, 1), (16, 8, 1 << 20), (u64::MAX, u32::MAX, 1)]
        {
            assert!(Poly1305AesKey::of_passphrase(b"x", b"salt", ScryptCosts { n, r, p }).is_none(), "{n} {r} {p}");
        }
    }
}
