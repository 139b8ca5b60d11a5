//! Kafka's requests and responses, in versions that brokers from 1.0 to 4 accept. Pure.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use s3_client::egress::HostPort;
use types::checksum::crc32c;

use crate::wire::{self, BrokerError, BrokerMessage, BrokerResult, refused};

/// How long a broker waits for its replicas.
const REPLICAS_TIMEOUT_MS: i32 = 5000;
const ALL_REPLICAS: i16 = -1;
const NULL_STRING: i16 = -1;

pub(super) struct KafkaRequest {
    api_key: i16,
    version: i16,
    body: Vec<u8>,
}

/// The messages for one broker, by their partitions.
pub(super) type ByPartition<'a> = BTreeMap<i32, Vec<&'a BrokerMessage>>;

impl KafkaRequest {
    pub fn sasl_handshake(mechanism: &str) -> KafkaRequest {
        KafkaRequest { api_key: 17, version: 1, body: string(mechanism) }
    }

    pub fn sasl_authenticate(message: &str) -> KafkaRequest {
        KafkaRequest { api_key: 36, version: 0, body: sized(message.as_bytes()) }
    }

    /// A broker creates the topic if its own settings say so.
    pub fn metadata(topic: &str) -> KafkaRequest {
        let may_create = [1];
        KafkaRequest { api_key: 3, version: 4, body: [&1i32.to_be_bytes()[..], &string(topic), &may_create].concat() }
    }

    pub fn produce(topic: &str, partitions: &ByPartition<'_>, now_ms: u64) -> KafkaRequest {
        let mut body = Vec::new();
        body.put_i16(NULL_STRING); // No transaction.
        body.put_i16(ALL_REPLICAS);
        body.put_i32(REPLICAS_TIMEOUT_MS);
        body.put_i32(1); // One topic.
        body.extend(string(topic));
        body.put_i32(partitions.len() as i32);
        for (partition, messages) in partitions {
            body.put_i32(*partition);
            body.extend(sized(&record_batch(messages, now_ms)));
        }
        KafkaRequest { api_key: 0, version: 3, body }
    }

    pub fn encode(&self, correlation_id: i32) -> Vec<u8> {
        let mut request = Vec::new();
        request.put_i16(self.api_key);
        request.put_i16(self.version);
        request.put_i32(correlation_id);
        request.extend(string("bixi"));
        request.extend(&self.body);
        sized(&request)
    }
}

/// The leader of each partition of the topic, by the partition's number. It is `None` during an election.
pub fn read_metadata(mut answer: Bytes) -> BrokerResult<BTreeMap<i32, Option<HostPort>>> {
    let _throttle_ms = answer.try_get_i32()?;
    let mut brokers = BTreeMap::new();
    for _ in 0..answer.try_get_i32()? {
        let id = answer.try_get_i32()?;
        let host = read_string(&mut answer)?;
        let port = u16::try_from(answer.try_get_i32()?).map_err(|_| BrokerError::Malformed)?;
        let _rack = read_string(&mut answer)?;
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        brokers.insert(id, HostPort::parse(&host, port).ok_or(BrokerError::Malformed)?);
    }
    let _cluster = read_string(&mut answer)?;
    let _controller = answer.try_get_i32()?;
    let _topic_count = answer.try_get_i32()?;
    check_code(answer.try_get_i16()?)?;
    let _topic = read_string(&mut answer)?;
    let _is_internal = answer.try_get_u8()?;
    let mut leaders = BTreeMap::new();
    for _ in 0..answer.try_get_i32()? {
        let _code = answer.try_get_i16()?;
        leaders.insert(answer.try_get_i32()?, brokers.get(&answer.try_get_i32()?).cloned());
        for _list in ["replicas", "replicas in sync"] {
            let count = answer.try_get_u32()?;
            wire::take(&mut answer, count as usize * size_of::<i32>())?;
        }
    }
    if leaders.is_empty() { refused("the topic has no partitions") } else { Ok(leaders) }
}

/// The partitions that have stored their batch, in ascending order. Fails if one has not.
pub fn read_produced(mut answer: Bytes) -> BrokerResult<Vec<i32>> {
    let _topic_count = answer.try_get_i32()?;
    let _topic = read_string(&mut answer)?;
    let mut partitions = Vec::new();
    for _ in 0..answer.try_get_i32()? {
        partitions.push(answer.try_get_i32()?);
        check_code(answer.try_get_i16()?)?;
        let _offset_and_time = wire::take(&mut answer, 16)?;
    }
    partitions.sort_unstable();
    Ok(partitions)
}

/// The server's next SASL message.
pub fn read_authenticated(mut answer: Bytes) -> BrokerResult<String> {
    check_code(answer.try_get_i16()?)?;
    let _error_text = read_string(&mut answer)?;
    let len = answer.try_get_i32()?.max(0);
    Ok(String::from_utf8_lossy(&wire::take(&mut answer, len as usize)?).into_owned())
}

pub(super) fn check_code(code: i16) -> BrokerResult {
    let meaning = match code {
        0 => return Ok(()),
        3 => "the topic does not exist",
        5 | 6 => "a partition is changing its leader",
        7 => "its replicas have not answered in time",
        10 | 18 => "the messages are too large for the topic",
        17 => "the topic's name is not valid",
        19 | 20 => "too few replicas are in sync",
        29 => "this user may not write to the topic",
        33 | 34 => "this port does not offer this SASL mechanism",
        58 => "the user or the password is wrong",
        _ => "see Kafka's table of errors",
    };
    refused(format!("{meaning} (error {code})"))
}

/// MurmurHash2 with the seed of Kafka's Java client, so that a key goes to the partition that consumers expect.
pub(super) fn partition_of(key: &[u8], partition_count: usize) -> i32 {
    const FACTOR: u32 = 0x5bd1_e995;
    let (words, tail) = key.as_chunks::<4>();
    let mut hash = 0x9747_b28c ^ key.len() as u32;
    for word in words {
        let mixed = u32::from_le_bytes(*word).wrapping_mul(FACTOR);
        hash = hash.wrapping_mul(FACTOR) ^ (mixed ^ (mixed >> 24)).wrapping_mul(FACTOR);
    }
    if !tail.is_empty() {
        hash = (hash ^ tail.iter().rev().fold(0, |word, byte| (word << 8) | u32::from(*byte))).wrapping_mul(FACTOR);
    }
    hash = (hash ^ (hash >> 13)).wrapping_mul(FACTOR);
    (((hash ^ (hash >> 15)) & 0x7fff_ffff) as usize % partition_count) as i32
}

/// A batch of records in format 2, without compression.
fn record_batch(messages: &[&BrokerMessage], now_ms: u64) -> Vec<u8> {
    let mut checked = Vec::new();
    checked.put_i16(0); // No attributes.
    checked.put_i32(messages.len() as i32 - 1); // The offset of the last record.
    checked.put_u64(now_ms);
    checked.put_u64(now_ms);
    checked.put_bytes(0xff, 14); // No producer id, epoch or sequence.
    checked.put_i32(messages.len() as i32);
    for (offset, message) in messages.iter().enumerate() {
        let mut record = vec![0, 0]; // No attributes, and the time of the batch.
        put_varint(&mut record, offset);
        for field in [&message.key, &message.body] {
            put_varint(&mut record, field.len());
            record.put_slice(field.as_bytes());
        }
        record.put_u8(0); // No headers.
        put_varint(&mut checked, record.len());
        checked.put_slice(&record);
    }
    let mut batch = Vec::new();
    batch.put_i32(-1); // No leader epoch.
    batch.put_u8(2);
    batch.put_u32(crc32c(&checked));
    batch.put_slice(&checked);
    let base_offset = [0; 8];
    [&base_offset[..], &sized(&batch)].concat()
}

/// Writes a number that is not negative in zigzag encoding.
fn put_varint(out: &mut Vec<u8>, number: usize) {
    let mut rest = number << 1;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as i16).to_be_bytes(), text.as_bytes()].concat()
}

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as i32).to_be_bytes(), bytes].concat()
}

fn read_string(answer: &mut Bytes) -> BrokerResult<String> {
    let len = answer.try_get_i16()?.max(0);
    Ok(String::from_utf8_lossy(&wire::take(answer, len as usize)?).into_owned())
}
