//! Starts a node's service for reads of cold data: a reader on each reactor, and the cache on that of the admin API.

use std::rc::Rc;
use std::time::Duration;

use client::meta::MetaClient;
use client::object::Objects;
use platform::Platform;
use platform::reactor::remote::Remote;
use platform::tls::ClientTls;
use proto::cold_reads::{ColdNode, OWN_NODE};
use proto::remote_place::PIECE_LEN;
use proto::service::{Request, class, code};
use remotes::tiering::cache::file::CacheDirectory;
use remotes::tiering::cache::{CacheStatus, ColdCache};
use remotes::tiering::reading::ColdReader;
use rpc::call::{Handler, Reply};
use types::checksum::crc32;

use super::reactors::ClientStack;
use crate::NodeError;

/// How long a report waits for the cache's reactor.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// What health reports and metrics need of the service. Usable on any reactor.
#[derive(Clone)]
pub struct ColdService {
    name: String,
    address: String,
    /// The error says why a configured cache is not used.
    cache: Option<Result<StartedCache, String>>,
}

#[derive(Clone)]
struct StartedCache {
    cache: Remote<ColdCache>,
    size: u64,
}

impl ColdService {
    /// Other processes reach this one at `address`. Fails if the process is stopping.
    pub async fn start(
        objects: &Objects,
        others: &[Remote<ClientStack>],
        address: &str,
        system_tls: Option<ClientTls>,
        directory: Option<CacheDirectory>,
    ) -> Result<ColdService, NodeError> {
        let meta = objects.meta();
        let platform = meta.platform();
        let cache = match directory {
            Some(directory) => Some(start_cache(meta, others, directory).await?),
            None => None,
        };
        if let Some(Err(problem)) = &cache {
            tracing::warn!(problem, "the cache of cold data is not used");
        }
        let shared = cache.clone().and_then(Result::ok).map(|started| started.cache);
        let new_reader = move |objects: &Objects| {
            Remote::new(objects.meta().platform(), Rc::new(ColdReader::new(objects, system_tls, shared)))
        };
        let mut readers = vec![new_reader.clone()(objects)];
        for stack in others {
            let new_reader = new_reader.clone();
            readers.push(stack.call(platform, async move |stack| new_reader(&stack.objects)).await?);
        }
        for stack in others {
            let readers = readers.clone();
            stack.call(platform, async move |stack| serve(&stack.meta, readers)).await?;
        }
        serve(meta, readers);
        Ok(ColdService { name: meta.name().to_owned(), address: address.to_owned(), cache })
    }

    pub async fn cache_status(&self, caller: &Platform) -> CacheStatus {
        match &self.cache {
            Some(Ok(StartedCache { cache, size })) => {
                let status = caller.clock().timeout(STATUS_TIMEOUT, cache.call(caller, async |cache| cache.status()));
                // The size decides which node caches what, so it must not change with a late answer.
                status.await.ok().and_then(Result::ok).unwrap_or(CacheStatus { size: *size, ..CacheStatus::default() })
            }
            Some(Err(problem)) => CacheStatus { problem: problem.clone(), ..CacheStatus::default() },
            None => CacheStatus::default(),
        }
    }

    pub async fn report(&self, caller: &Platform) -> ColdNode {
        let CacheStatus { size, problem, .. } = self.cache_status(caller).await;
        ColdNode { name: self.name.clone(), address: self.address.clone(), cache_size: size, cache_problem: problem }
    }
}

/// The inner error says why the node has to do without its cache.
async fn start_cache(
    first: &MetaClient,
    others: &[Remote<ClientStack>],
    directory: CacheDirectory,
) -> Result<Result<StartedCache, String>, NodeError> {
    let start = async |meta: &MetaClient, directory| {
        let cache = ColdCache::start(meta.platform(), directory, meta.peers().cluster()).await?;
        Ok(StartedCache { size: cache.status().size, cache: Remote::new(meta.platform(), cache) })
    };
    let Some(index) = platform::reactor::administering(others.len() + 1).checked_sub(1) else {
        return Ok(start(first, directory).await);
    };
    let moved = directory.for_other_reactor();
    let start_there = async move |stack: ClientStack| start(&stack.meta, moved(stack.meta.platform())).await;
    Ok(others[index].call(first.platform(), start_there).await?)
}

/// Sends all reads of one piece to the same reader, where those that miss the cache share their request.
fn serve(meta: &MetaClient, readers: Vec<Remote<Rc<ColdReader>>>) {
    let platform = meta.platform().clone();
    let readers = Rc::new(readers);
    let handler: Handler = Rc::new(move |call| {
        let platform = platform.clone();
        let readers = Rc::clone(&readers);
        Box::pin(async move {
            let Request::ReadCold(read) = call.body else {
                return Reply::failed(class::GIVE_UP, code::BAD_REQUEST, "not a read of cold data");
            };
            let hash = crc32([read.place.name, read.offset / PIECE_LEN].map(u64::to_le_bytes).as_flattened());
            let serving = &readers[platform::reactor::serving(readers.len())];
            let reply =
                serving[hash as usize % serving.len()].call(&platform, move |reader| reader.answer(*read)).await;
            reply.unwrap_or_else(|ended| Reply::failed(class::ELSEWHERE, code::OTHER, ended.to_string()))
        })
    });
    meta.peers().register_local(OWN_NODE, handler);
}
