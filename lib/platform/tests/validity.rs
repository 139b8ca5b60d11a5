//! Reading the period in which a certificate is valid.

use platform::tls::validity::{Validity, of_pem};

#[test]
fn both_forms_of_time_are_read_and_a_cut_certificate_is_not() {
    let mut params = rcgen::CertificateParams::default();
    (params.not_before, params.not_after) = (rcgen::date_time_ymd(2026, 1, 1), rcgen::date_time_ymd(2050, 1, 1));
    let pem = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
    assert_eq!(of_pem(pem.as_bytes()), Some(Validity { not_before_s: 1_767_225_600, not_after_s: 2_524_608_000 }));
    for len in 0..pem.len() / 2 {
        assert_eq!(of_pem(format!("{}\n-----END CERTIFICATE-----\n", &pem[..len]).as_bytes()), None);
    }
}
