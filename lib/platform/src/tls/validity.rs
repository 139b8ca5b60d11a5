//! The period in which a certificate is valid (RFC 5280, section 4.1.2.5).

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use yasna::tags::TAG_UTCTIME;
use yasna::{ASN1Result, BERReader};

/// In Unix seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Its start.
    pub not_before_s: u64,
    /// Its end.
    pub not_after_s: u64,
}

/// Of the first certificate in a PEM text; `None` if there is none that can be read.
pub fn of_pem(pem: &[u8]) -> Option<Validity> {
    of_der(&CertificateDer::from_pem_slice(pem).ok()?)
}

pub(super) fn of_der(certificate: &[u8]) -> Option<Validity> {
    let fields = |der: &[u8]| yasna::parse_der(der, |all| all.collect_sequence_of(|one| one.read_der())).ok();
    let signed = fields(fields(certificate)?.first()?)?;
    // The validity field follows the serial number, the algorithm and the issuer. A version 1 certificate lacks the
    // tagged version field before these.
    let validity = signed.get(3 + usize::from(signed.first()?.starts_with(&[0xa0])))?;
    match yasna::parse_der(validity, |times| times.collect_sequence_of(unix_seconds)).ok()?[..] {
        [not_before_s, not_after_s] => Some(Validity { not_before_s, not_after_s }),
        _ => None,
    }
}

fn unix_seconds(reader: BERReader<'_, '_>) -> ASN1Result<u64> {
    let time = match reader.lookahead_tag()? {
        TAG_UTCTIME => *reader.read_utctime()?.datetime(),
        _ => *reader.read_generalized_time()?.datetime(),
    };
    Ok(time.unix_timestamp().try_into().unwrap_or(0))
}
