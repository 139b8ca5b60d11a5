//! Sends each read of a blob in a remote to the node whose cache is to hold it (docs/decisions/tiering.md).
//!
//! Any node can serve any read, so a wrong or old list of nodes only costs requests to the remote.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use lru::LruCache;
use platform::clock::{Clock, Instant};
use proto::ask;
use proto::cold_reads::{BLOCK_LEN, CacheUse, ColdNode, OWN_NODE, ReadCold};
use proto::remote_place::{PIECE_LEN, RemotePlace};
use proto::service::{Request, code};
use rpc::call::CallError;
use thiserror::Error;
use types::checksum::crc64;
use types::ids::StoreId;

use crate::meta::MetaClient;

/// How long the list of nodes is used before it is fetched again, and how long a read waits for a newer one.
const LIST_LIFE: Duration = Duration::from_secs(2);
const LIST_PATIENCE: Duration = Duration::from_millis(200);
/// One read asks at most so many nodes with a cache, and so many without.
const NODES_MAX: usize = 3;
/// A remote may take long, so a node is waited for as long as it answers pings.
const READ_TIMEOUT: Duration = Duration::from_secs(600);
const PING_PERIOD: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// A node that has failed is asked last for this multiple of the time that the failure took.
const AVOIDANCE_FACTOR: u32 = 8;
/// How long attempts to read the same block go on, if each follows the last within the next constant.
const OUTAGE_PATIENCE: Duration = Duration::from_secs(30);
const OUTAGE_GAP: Duration = Duration::from_secs(2);
const OUTAGES_MAX: NonZeroUsize = NonZeroUsize::new(1024).unwrap();

/// Its text names neither the remote nor its store, which a tenant need not learn.
#[derive(Clone, Copy, Debug, Error)]
#[error("the store that holds this storage class cannot be read now")]
pub struct RemoteUnreadable {
    /// The bytes have been tried for long enough. A kernel repeats a failed read, which must not wait as long again.
    pub is_final: bool,
}

struct NodeList {
    nodes: Rc<[ColdNode]>,
    asked: Instant,
}

/// A series of failed attempts to read one block.
#[derive(Clone, Copy)]
struct Outage {
    since: Instant,
    last_failure: Instant,
}

/// The cold reads of one reactor.
pub(crate) struct ColdReads {
    meta: MetaClient,
    list: RefCell<Option<NodeList>>,
    /// By address: until when a node is asked last.
    avoided: RefCell<BTreeMap<String, Instant>>,
    /// By the blob's name and the block's index.
    outages: RefCell<Option<LruCache<(u64, u64), Outage>>>,
}

impl ColdReads {
    pub fn new(meta: &MetaClient) -> ColdReads {
        let (list, avoided, outages) = Default::default();
        ColdReads { meta: meta.clone(), list, avoided, outages }
    }

    /// Reads a range that [`ReadCold::range`] admits.
    #[boxed(?Send)]
    pub async fn read(
        &self,
        place: RemotePlace,
        range: Range<u64>,
        cache_use: CacheUse,
    ) -> Result<Bytes, RemoteUnreadable> {
        let began = self.clock().now();
        let block = (place.name, range.start / BLOCK_LEN);
        let outage = self.outages.borrow().as_ref().and_then(|outages| outages.peek(&block).copied());
        let since = outage.filter(|outage| began < outage.last_failure + OUTAGE_GAP).map(|outage| outage.since);
        let patience = since.map_or(READ_TIMEOUT, |since| (since + OUTAGE_PATIENCE).saturating_since(began));
        if patience.is_zero() {
            return Err(RemoteUnreadable { is_final: true });
        }
        let read = ReadCold { place, offset: range.start, len: range.end - range.start, cache_use: cache_use.into() };
        let bytes = self.clock().timeout(patience, self.ask_in_turn(read)).await.ok().flatten();
        let mut outages = self.outages.borrow_mut();
        let outages = outages.get_or_insert_with(|| LruCache::new(OUTAGES_MAX));
        match bytes {
            Some(_) => outages.pop(&block),
            None => outages.put(block, Outage { since: since.unwrap_or(began), last_failure: self.clock().now() }),
        };
        bytes.ok_or(RemoteUnreadable { is_final: false })
    }

    async fn ask_in_turn(&self, read: ReadCold) -> Option<Bytes> {
        let mut deadline = self.clock().now() + READ_TIMEOUT;
        let began = self.clock().now();
        for address in self.addresses(&read).await {
            let asked = self.clock().now();
            let answer = self.clock().timeout(deadline.saturating_since(asked), self.ask(&address, read));
            match answer.await.ok()? {
                Ok(bytes) => return Some(bytes),
                // Another node may still reach the remote, but that is not worth a long wait.
                Err(error) if error.is_code(code::UNREADABLE) => deadline = began + OUTAGE_PATIENCE,
                Err(error) => {
                    tracing::debug!(%error, "a node does not serve cold data");
                    let now = self.clock().now();
                    self.avoided.borrow_mut().insert(address, now + now.saturating_since(asked) * AVOIDANCE_FACTOR);
                }
            }
        }
        None
    }

    async fn ask(&self, address: &str, read: ReadCold) -> Result<Bytes, CallError> {
        let peers = self.meta.peers();
        let call = |read: ReadCold, timeout: Duration| {
            let request = Request::ReadCold(Box::new(read));
            peers.call(address, StoreId(0), peers.new_request(), request, Bytes::new(), timeout)
        };
        let pings = async {
            loop {
                self.clock().sleep(PING_PERIOD).await;
                if let Err(error) = call(ReadCold::default(), PING_TIMEOUT).await {
                    return error;
                }
            }
        };
        let reply = tokio::select! {
            biased;
            reply = call(read, READ_TIMEOUT) => reply?,
            error = pings, if address != OWN_NODE => return Err(error),
        };
        let is_whole = reply.payload.len() as u64 == read.len;
        is_whole.then_some(reply.payload).ok_or_else(|| CallError::Confused { address: address.to_owned() })
    }

    /// The nodes to ask, in order: those with a cache, then this process if it is a node, or else other nodes.
    async fn addresses(&self, read: &ReadCold) -> Vec<String> {
        let nodes = self.nodes().await;
        let is_node = self.meta.peers().is_local(OWN_NODE);
        let address_of = |node: &ColdNode| match is_node && self.meta.peers().is_local(&node.address) {
            true => OWN_NODE.to_owned(),
            false => node.address.clone(),
        };
        let best = |has_cache: bool| {
            let candidates = nodes.iter().filter(|node| (node.cache_size > 0) == has_cache);
            ranked(candidates, read).into_iter().take(NODES_MAX).map(address_of)
        };
        let mut addresses = Vec::from_iter(best(true));
        if !is_node {
            addresses.extend(best(false));
        } else if !addresses.iter().any(|address| address == OWN_NODE) {
            addresses.push(OWN_NODE.to_owned());
        }
        let mut avoided = self.avoided.borrow_mut();
        avoided.retain(|_, until| self.clock().now() < *until);
        addresses.sort_by_key(|address| avoided.contains_key(address));
        addresses
    }

    async fn nodes(&self) -> Rc<[ColdNode]> {
        let asked = self.clock().now();
        let known = match &mut *self.list.borrow_mut() {
            Some(list) if asked < list.asked + LIST_LIFE => return Rc::clone(&list.nodes),
            Some(list) => {
                // Other reads go on with the old list meanwhile.
                list.asked = asked;
                Rc::clone(&list.nodes)
            }
            None => Rc::default(),
        };
        let patience = if known.is_empty() { OUTAGE_PATIENCE } else { LIST_PATIENCE };
        // An older leader refuses the query. Only nodes read cold data then, each for itself.
        let answer = self.clock().timeout(patience, self.meta.query(ask::ColdNodes)).await;
        let nodes = answer.ok().and_then(Result::ok).map_or(known, Rc::from);
        self.list.replace(Some(NodeList { nodes: Rc::clone(&nodes), asked }));
        nodes
    }

    fn clock(&self) -> &Clock {
        self.meta.platform().clock()
    }
}

/// Weighted rendezvous hashing (Schindelhauer and Schomaker, 2005): a node comes first for a share of the pieces that is
/// proportional to its cache, and a node that comes or goes changes only its own share.
fn ranked<'a>(nodes: impl Iterator<Item = &'a ColdNode>, read: &ReadCold) -> Vec<&'a ColdNode> {
    let piece = mixed(mixed(read.place.name) ^ (read.offset / PIECE_LEN));
    let distance = |node: &ColdNode| {
        let uniform = mixed(piece ^ crc64(node.name.as_bytes())) as f64 / u64::MAX as f64;
        -uniform.ln() / node.cache_size.max(1) as f64
    };
    let mut nodes = Vec::from_iter(nodes.map(|node| (distance(node), node)));
    nodes.sort_by(|(one, _), (other, _)| one.total_cmp(other));
    nodes.into_iter().map(|(_, node)| node).collect()
}

/// Spreads every bit of a number over all bits. A CRC alone is linear, and would favour some nodes.
fn mixed(number: u64) -> u64 {
    (0..3).fold(number, |number, _| (number ^ number >> 32).wrapping_mul(0x9E37_79B9_7F4A_7C15))
}

#[cfg(test)]
mod tests {
    use super::{ColdNode, PIECE_LEN, ReadCold, RemotePlace, ranked};

    #[test]
    fn pieces_spread_by_the_size_of_caches_and_stay_when_another_node_goes() {
        let nodes =
            [1, 2, 5].map(|size| ColdNode { name: format!("n{size}"), cache_size: size, ..ColdNode::default() });
        let reads = (0..8000).map(|number| {
            let place = RemotePlace { name: number / 4, ..RemotePlace::default() };
            ReadCold { place, offset: number % 4 * PIECE_LEN, ..ReadCold::default() }
        });
        for node in &nodes {
            let count = reads.clone().filter(|read| ranked(nodes.iter(), read)[0] == node).count() as u64;
            assert!(count.abs_diff(1000 * node.cache_size) < 150, "{} has {count}", node.name);
        }
        for read in reads {
            assert!([&nodes[0], ranked(nodes[1..].iter(), &read)[0]].contains(&ranked(nodes.iter(), &read)[0]));
        }
    }
}
