//! Tests that our buffer types give the same results as prost's own, and that messages which are passed by value stay
//! small.

use bytes::Bytes;
use prost::Message;
use types::checksum::crc64;

use crate::ask::View;
use crate::meta::{NewBody, PutObject};
use crate::operations::{Body, Command, Query};
use crate::outcome::Outcome;
use crate::rows::MetaRow;
use crate::service::{Answer, Request};

/// A command with two fields of bytes, and other fields before, between and behind them.
fn put_of(len: usize) -> Command {
    let inline: Bytes = (0..len).map(|at| (at * 31) as u8).collect();
    let meta = MetaRow { acl: Bytes::from_static(b"acl"), ..MetaRow::default() };
    let body = NewBody { inline, size: len as u64, ..NewBody::default() };
    let put = PutObject { key: "k".repeat(len % 700), meta, body, ..PutObject::default() };
    Command { partition: 3, body: Some(Body::PutObject(put)), ..Command::default() }
}

#[test]
fn bytes_and_checksum_are_those_of_prost_for_a_body_of_any_length() {
    for len in (0..1500).chain([4096, 70_000]) {
        let command = put_of(len);
        let expected = command.encode_to_vec();
        assert_eq!(crate::encode(&command), expected, "{len}");
        assert_eq!(crate::command_checksum::of(command.partition, command.body.as_ref()), crc64(&expected), "{len}");
    }
}

#[test]
fn a_message_that_is_cut_anywhere_decodes_as_prost_decodes_it() {
    let whole = Bytes::from(crate::encode(&put_of(300)));
    for len in 0..=whole.len() {
        let bytes = whole.slice(..len);
        let expected = Command::decode(&bytes[..]).ok();
        assert_eq!(crate::decode(&bytes).ok(), expected, "{len}");
        assert_eq!(crate::decode_shared(&bytes).ok(), expected, "{len}");
    }
}

#[test]
fn a_shared_body_is_not_copied() {
    let bytes = Bytes::from(crate::encode(&put_of(4096)));
    let command: Command = crate::decode_shared(&bytes).expect("a command");
    let Some(Body::PutObject(put)) = command.body else { panic!("another command") };
    assert!(bytes.as_ptr_range().contains(&put.body.inline.as_ptr()));
}

/// Each of them is moved dozens of times for one request. Box a new field that would pass the limit.
#[test]
fn messages_that_travel_by_value_are_small() {
    let sizes = [
        ("Outcome", size_of::<Outcome>(), 256),
        ("View", size_of::<View>(), 1024),
        ("Command", size_of::<Command>(), 768),
        ("Query", size_of::<Query>(), 256),
        ("Request", size_of::<Request>(), 256),
        ("Answer", size_of::<Answer>(), 256),
    ];
    assert!(sizes.iter().all(|(_, size, limit)| size <= limit), "{sizes:?}");
}
