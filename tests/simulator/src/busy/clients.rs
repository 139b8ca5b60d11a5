//! The clients in the process of one gateway: objects, a volume and a mount. Each request has a number, from which its bytes follow.

use std::error::Error;
use std::rc::Rc;

use bytes::Bytes;
use client::file::dirty::Position;
use client::file::mount::Mount;
use client::object::api::WriteConditions;
use client::object::metadata::ObjectMeta;
use client::trees::{FOR_EVER, TreeClient};
use client::volume::{self, Volume, VolumeContext, VolumeOptions};
use node::gateways::ChunkLayer;
use proto::rows::BucketKind;
use proto::tree::change::{Caller, Create, Dentry};
use tree::inode::ROOT;
use tree::mode;
use types::ids::Partition;
use types::names::{BucketName, ObjectKey};

use super::nodes::{APPEND_BYTES, WholeNode};
use super::shape::{BusyShape, Kind};
use crate::content::{content, difference};

/// The largest request. The writes to a volume lie this far apart.
pub(super) const LEN_MAX: usize = 4 * APPEND_BYTES;
/// It travels inside the metadata.
pub(super) const SMALL_LEN: usize = 4 << 10;
/// The number of the object that all downloads read.
const DOWNLOADED: u64 = 0;
const VOLUME_BYTES: u64 = 16 << 30;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub kind: Kind,
    pub number: u64,
    pub len: usize,
}

pub(super) struct Clients {
    pub node: Rc<WholeNode>,
    bucket: BucketName,
    volume: Option<Volume>,
    mount: Option<Mount>,
}

impl Clients {
    /// Makes what the seed's kinds of requests need.
    pub async fn prepare(node: Rc<WholeNode>, shape: &BusyShape) -> Outcome<Clients> {
        let meta = &node.stack.meta;
        let objects = &node.stack.objects;
        let name = meta.name();
        let bucket = BucketName::new(&format!("objects-{name}"))?;
        objects.create_bucket(&bucket, "owner").await?;
        let mut clients = Clients { node: node.clone(), bucket, volume: None, mount: None };
        if shape.mix.contains(&Kind::Download) {
            clients.put(DOWNLOADED, LEN_MAX).await?;
        }
        if shape.mix.contains(&Kind::VolumeWrite) {
            volume::create(meta, name, VOLUME_BYTES, shape.policy, Partition(0), VolumeOptions::default()).await?;
            let ChunkLayer { shards, reader, .. } = node.stack.chunks.clone();
            let context = VolumeContext { meta: meta.clone(), shards, reader, owner: name.to_owned() };
            clients.volume = Some(Volume::attach(&context, name, false, None).await?);
        }
        if shape.mix.contains(&Kind::FileWrite) {
            let name = BucketName::new(&format!("tree-{name}"))?;
            let tree = objects.create_bucket_of_kind(&name, "owner", BucketKind::Tree).await?;
            let tree = TreeClient::new(meta.clone(), tree.id, FOR_EVER);
            clients.mount = Some(Mount::start(tree, objects.blobs().clone()).await?);
        }
        Ok(clients)
    }

    pub async fn send(&self, Request { kind, number, len }: Request) -> Outcome {
        let platform = self.node.platform();
        // The gateways time their requests too, and a node sees by that whether it has clients.
        let _timer = platform.meters().s3.start(platform.clock());
        match kind {
            Kind::Upload => self.put(number, len).await,
            Kind::Download => self.get(DOWNLOADED, len).await,
            Kind::VolumeWrite => Ok(self.volume().write(number * LEN_MAX as u64, content(number, len)).await?),
            Kind::FileWrite => {
                let create = Create { at: file(number), mode: mode::FILE | 0o666, ..Create::default() };
                let (handle, _) = self.mount().create_and_open(&Caller::default(), create).await?;
                handle.write(Position::At(0), content(number, len)).await?;
                Ok(handle.flush().await?)
            }
        }
    }

    pub async fn put_and_get_small(&self, number: u64) -> Outcome {
        self.put(number, SMALL_LEN).await?;
        self.get(number, SMALL_LEN).await
    }

    /// Reads what an acknowledged request has written.
    pub async fn read_back(&self, Request { kind, number, len }: Request) -> Outcome {
        let found = match kind {
            Kind::Upload => return self.get(number, len).await,
            Kind::Download => return Ok(()),
            Kind::VolumeWrite => self.volume().read(number * LEN_MAX as u64, len as u64).await?,
            Kind::FileWrite => {
                let inode = self.mount().lookup(&Caller::default(), file(number)).await?.inode;
                self.mount().open_for_reading(inode).await?.0.read(0, len).await?
            }
        };
        compare(number, len, &[found])
    }

    async fn put(&self, number: u64, len: usize) -> Outcome {
        let objects = &self.node.stack.objects;
        let bucket = objects.bucket(&self.bucket).await?;
        let mut writer = objects.writer(&bucket);
        writer.write(content(number, len)).await?;
        let key = ObjectKey::new(&number.to_string())?;
        objects.put(&bucket, &key, writer, ObjectMeta::default(), &WriteConditions::default()).await?;
        Ok(())
    }

    async fn get(&self, number: u64, len: usize) -> Outcome {
        let objects = &self.node.stack.objects;
        let info = objects.head(&objects.bucket(&self.bucket).await?, &ObjectKey::new(&number.to_string())?).await?;
        let mut reader = objects.open(&info, 0..len as u64);
        let mut pieces = Vec::new();
        while let Some(piece) = reader.next().await? {
            pieces.push(piece);
        }
        compare(number, len, &pieces)
    }

    fn volume(&self) -> &Volume {
        self.volume.as_ref().expect("the mix has writes to a volume")
    }

    fn mount(&self) -> &Mount {
        self.mount.as_ref().expect("the mix has writes to files")
    }
}

fn file(number: u64) -> Dentry {
    Dentry::new(ROOT, number.to_string())
}

fn compare(number: u64, len: usize, pieces: &[Bytes]) -> Outcome {
    let mut offset = 0;
    for piece in pieces {
        if let Some(at) = difference(number, offset as u64, piece) {
            return Err(format!("it has other bytes at {at}").into());
        }
        offset += piece.len();
    }
    if offset == len { Ok(()) } else { Err(format!("it has {offset} bytes").into()) }
}
