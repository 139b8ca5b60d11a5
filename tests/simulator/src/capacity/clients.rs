//! The requests whose rate is measured.

use std::error::Error;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use client::file::mount::Mount;
use client::object::api::WriteConditions;
use client::object::metadata::ObjectMeta;
use client::trees::{FOR_EVER, TreeClient};
use futures_util::future::select_all;
use node::gateways::reactors::ClientStack;
use platform::work::Work;
use proto::rows::BucketKind;
use proto::tree::change::{Caller, Create, Dentry};
use tree::inode::ROOT;
use tree::mode;
use types::names::{BucketName, ObjectKey};

use crate::content::content;

const SMALL_LEN: usize = 4 << 10;
const LARGE_LEN: usize = 4 << 20;
/// A gateway reads a body in pieces of this length.
const PIECE_LEN: usize = 256 << 10;
/// GETs read these many objects.
const OBJECT_COUNT: u64 = 64;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Load {
    /// GETs of 4 KiB.
    Get,
    /// PUTs of 4 KiB.
    Put,
    /// PUTs of 4 MiB.
    LargePut,
    /// Empty files are made in one tree, in a directory for each reactor.
    Create,
}

impl Load {
    /// By then the leader has noticed that it is busy, and writers have their chunks.
    pub(super) fn warm_up(self) -> Duration {
        Duration::from_millis(if self == Load::LargePut { 100 } else { 250 })
    }
}

/// What the clients of all reactors have done.
#[derive(Default)]
pub(super) struct Progress(Mutex<Counts>);

#[derive(Default)]
struct Counts {
    begun: u64,
    ended: u64,
    first_error: Option<String>,
}

impl Progress {
    /// The requests that have been answered. Fails if one has failed.
    pub(super) fn count(&self) -> Result<u64, String> {
        let counts = self.counts();
        counts.first_error.clone().map_or(Ok(counts.ended), Err)
    }

    fn next_number(&self) -> u64 {
        let mut counts = self.counts();
        counts.begun += 1;
        counts.begun
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Makes the bucket, and the objects that are read.
pub(super) async fn prepare(stack: ClientStack, load: Load) -> Outcome {
    let kind = if load == Load::Create { BucketKind::Tree } else { BucketKind::Flat };
    stack.objects.create_bucket_of_kind(&bucket_name()?, "owner", kind).await?;
    for number in (0..OBJECT_COUNT).filter(|_| load == Load::Get) {
        put(&stack, number, SMALL_LEN).await?;
    }
    Ok(())
}

/// Runs the clients of one reactor until the simulation ends, or a request fails.
pub(super) async fn send_requests(stack: ClientStack, load: Load, client_count: u64, progress: Arc<Progress>) {
    let work = async {
        let directory =
            if load == Load::Create { Some(Directory::mount(&stack, progress.next_number()).await?) } else { None };
        let clients = (0..client_count).map(|_| {
            let client = send_in_turn(stack.clone(), directory.clone(), load, Arc::clone(&progress));
            stack.meta.platform().tasks().spawn(client)
        });
        select_all(clients).await.0?
    };
    let ended: Outcome = work.await;
    progress.counts().first_error = ended.err().map(|error| error.to_string());
}

async fn send_in_turn(
    stack: ClientStack,
    directory: Option<Rc<Directory>>,
    load: Load,
    progress: Arc<Progress>,
) -> Outcome {
    loop {
        let number = progress.next_number();
        stack.meta.platform().charge(Work::S3Request, 1);
        match (load, &directory) {
            (_, Some(directory)) => _ = create(&directory.mount, directory.inode, number, mode::FILE).await?,
            (Load::Get, None) => get(&stack, number % OBJECT_COUNT).await?,
            (Load::LargePut, None) => put(&stack, number, LARGE_LEN).await?,
            (Load::Put | Load::Create, None) => put(&stack, number, SMALL_LEN).await?,
        }
        progress.counts().ended += 1;
        platform::tasks::yield_now().await;
    }
}

/// A mount of the tree, and a directory that no other mount uses.
struct Directory {
    mount: Mount,
    inode: u64,
}

impl Directory {
    async fn mount(ClientStack { meta, objects, .. }: &ClientStack, number: u64) -> Outcome<Rc<Directory>> {
        let tree = TreeClient::new(meta.clone(), objects.bucket(&bucket_name()?).await?.id, FOR_EVER);
        let mount = Mount::start(tree, objects.blobs().clone()).await?;
        let inode = create(&mount, ROOT, number, mode::DIRECTORY).await?;
        Ok(Rc::new(Directory { mount, inode }))
    }
}

async fn create(mount: &Mount, directory: u64, number: u64, kind: u32) -> Outcome<u64> {
    let create = Create { at: Dentry::new(directory, number.to_string()), mode: kind | 0o777, ..Create::default() };
    Ok(mount.create(&Caller::default(), create).await?.inode)
}

async fn put(ClientStack { objects, meta, .. }: &ClientStack, number: u64, len: usize) -> Outcome {
    let bucket = objects.bucket(&bucket_name()?).await?;
    let mut writer = objects.writer(&bucket);
    let piece = content(number, len.min(PIECE_LEN));
    for _ in 0..len / piece.len() {
        meta.platform().charge(Work::UploadKib, piece.len() >> 10);
        platform::tasks::yield_now().await;
        writer.write(piece.clone()).await?;
    }
    objects.put(&bucket, &key(number)?, writer, ObjectMeta::default(), &WriteConditions::default()).await?;
    Ok(())
}

async fn get(ClientStack { objects, .. }: &ClientStack, number: u64) -> Outcome {
    let info = objects.head(&objects.bucket(&bucket_name()?).await?, &key(number)?).await?;
    let bytes = objects.open(&info, 0..info.size).next().await?.unwrap_or_default();
    if bytes.len() == SMALL_LEN { Ok(()) } else { Err(format!("object {number} has {} bytes", bytes.len()).into()) }
}

fn bucket_name() -> Outcome<BucketName> {
    Ok(BucketName::new("hot")?)
}

fn key(number: u64) -> Outcome<ObjectKey> {
    Ok(ObjectKey::new(&number.to_string())?)
}
