//! The client's side of SCRAM (RFC 5802), without channel binding. Passwords are taken as they are, as Kafka takes them.

use std::num::NonZeroU32;

use ring::{digest, hmac, pbkdf2};

use crate::hash::{base64_decode, base64_encode};

/// Kafka's own range. Fewer rounds would make the password easy to guess, and more would hold up the reactor.
const ROUNDS: std::ops::RangeInclusive<u32> = 4096..=16_384;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScramHash {
    Sha256,
    Sha512,
}

/// The client's second message, and the only answer by which a server proves that it knows the password too.
pub struct ScramProof {
    pub message: String,
    pub expected_answer: String,
}

pub struct Scram<'a> {
    pub hash: ScramHash,
    pub user: &'a str,
    pub password: &'a str,
    /// Random text without a comma.
    pub nonce: &'a str,
}

impl Scram<'_> {
    pub fn first_message(&self) -> String {
        format!("n,,{}", self.introduction())
    }

    /// `None` if the server's challenge is malformed, or is not for this exchange.
    pub fn prove(&self, challenge: &str) -> Option<ScramProof> {
        let field = |name| challenge.split(',').find_map(|field| field.strip_prefix(name));
        let nonce = field("r=").filter(|both| both.starts_with(self.nonce))?;
        let rounds = field("i=")?.parse::<NonZeroU32>().ok().filter(|rounds| ROUNDS.contains(&rounds.get()))?;
        let (derivation, mac) = match self.hash {
            ScramHash::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256),
            ScramHash::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, hmac::HMAC_SHA512),
        };
        let mut salted = vec![0; mac.digest_algorithm().output_len()];
        pbkdf2::derive(derivation, rounds, &base64_decode(field("s=")?)?, self.password.as_bytes(), &mut salted);
        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(mac, key), text.as_bytes()).as_ref().to_vec();
        let unproven = format!("c=biws,r={nonce}");
        let exchange = format!("{},{challenge},{unproven}", self.introduction());
        let client_key = sign(&salted, "Client Key");
        let signature = sign(digest::digest(mac.digest_algorithm(), &client_key).as_ref(), &exchange);
        let proof: Vec<u8> = client_key.iter().zip(signature).map(|(key, signed)| key ^ signed).collect();
        Some(ScramProof {
            message: format!("{unproven},p={}", base64_encode(&proof)),
            expected_answer: format!("v={}", base64_encode(&sign(&sign(&salted, "Server Key"), &exchange))),
        })
    }

    fn introduction(&self) -> String {
        format!("n={},r={}", self.user.replace('=', "=3D").replace(',', "=2C"), self.nonce)
    }
}

#[cfg(test)]
mod tests {
    use super::{Scram, ScramHash};

    #[test]
    fn the_exchange_of_rfc_7677_is_reproduced() {
        let scram = Scram { hash: ScramHash::Sha256, user: "user", password: "pencil", nonce: "rOprNGfwEbeRWgbNEkqO" };
        let challenge = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let proof = scram.prove(challenge).unwrap();
        assert!(proof.message.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        assert_eq!(proof.expected_answer, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert!(scram.prove(&challenge.replace("i=4096", "i=1")).is_none());
        assert!(scram.prove(&challenge.replace("r=rO", "r=xO")).is_none());
    }
}
