//! What LDAP directories and Kafka's brokers answer, and the texts that name their parts.

use brokers::kafka::messages::{read_authenticated, read_metadata, read_produced};
use brokers::settings::{BrokerLogin, BrokerSettings};
use bytes::Bytes;
use ldap::filter::{Placeholders, SearchFilter};
use ldap::names::normalise;
use ldap::response::LdapResponse;

use crate::input::Input;

const LDAP_ENTRY: &[u8] = b"\x02\x01\x01\x64\x11\x04\x03a=b\x30\x0a\x30\x08\x04\x01a\x31\x03\x04\x01b";
const LDAP_RESULT: &[u8] = b"\x02\x01\x01\x61\x84\0\0\0\x08\x0a\x01\x31\x04\0\x04\x01x";
const FILTER: &str = r"(&(|(uid={user})(cn=é*\2a*{user}))(!(a>=1))(member:dn:1.2:={dn})(b=*))";
const KAFKA_METADATA: &[u8] = b"\0\0\0\0\0\0\0\x01\0\0\0\x07\0\x01h\0\0\x23\x84\xff\xff\xff\xff\0\0\0\x07\
    \0\0\0\x01\0\0\0\x01t\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\0";
const URLS: [&str; 3] =
    ["nats+tls://a:1,[::1]/x.y?jetstream=true", "amqp://a/%2f?exchange=é", "kafka://a/t?sasl=plain"];

pub fn directories(input: &mut Input) {
    let response = input.pick(&[LDAP_ENTRY, LDAP_RESULT]);
    assert!(LdapResponse::read(response, 1).is_some());
    LdapResponse::read(&damaged(input, response), 1);

    let filter = damaged_text(input, FILTER);
    let user = input.text(r"()*\{}&|=a", 40);
    let is_filter = |user| SearchFilter::new(&filter, Placeholders { user, dn: user }).is_some();
    assert_eq!(is_filter(&user), is_filter("a"), "a name has changed the form of a filter");

    if let Some(name) = normalise(&damaged_text(input, r"CN=a\, b\C3\BC+x=y , dc=c\ ")) {
        assert_eq!(normalise(&name).as_ref(), Some(&name), "a stored group can be named as it is listed");
    }
}

pub fn brokers(input: &mut Input) {
    assert!(read_metadata(Bytes::from_static(KAFKA_METADATA)).is_ok());
    let answer = Bytes::from(damaged(input, KAFKA_METADATA));
    assert!(!read_metadata(answer.clone()).is_ok_and(|leaders| leaders.is_empty()), "no key would have a partition");
    drop(read_produced(answer.clone()));
    drop(read_authenticated(answer));

    let url = input.pick(&URLS);
    drop(BrokerSettings::new(
        &damaged_text(input, url),
        BrokerLogin { user: Some("u".into()), password: Some("p".into()), token: None },
    ));
}

fn damaged(input: &mut Input, whole: &[u8]) -> Vec<u8> {
    let mut bytes = whole.to_vec();
    input.damage(&mut bytes);
    bytes
}

fn damaged_text(input: &mut Input, whole: &str) -> String {
    String::from_utf8_lossy(&damaged(input, whole.as_bytes())).into_owned()
}
