//! The period in which a certificate is valid (RFC 5280, section 4.1.2.5).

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
    of_der(super::certificates(pem).ok()?.first()?)
}

pub(super) fn of_der(certificate: &[u8]) -> Option<Validity> {
    let fields = |der: &[u8]| yasna::parse_der(der, |all| all.collect_sequence_of(|one| one.read_der())).ok();
    let signed = fields(fields(certificate)?.first()?)?;
    // It follows serial number, algorithm and issuer. Version 1 lacks the tagged version before these.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_time_are_read_and_a_cut_certificate_is_not() {
        let mut params = rcgen::CertificateParams::default();
        (params.not_before, params.not_after) = (rcgen::date_time_ymd(2026, 1, 1), rcgen::date_time_ymd(2050, 1, 1));
        let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
        let expected = Validity { not_before_s: 1_767_225_600, not_after_s: 2_524_608_000 };
        assert_eq!(of_pem(certificate.pem().as_bytes()), Some(expected));
        assert!((0..certificate.der().len()).all(|len| of_der(&certificate.der()[..len]).is_none()));
    }
}
