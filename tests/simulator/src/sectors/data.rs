//! The objects, files and the volume of a case: what was written, and what can be read of it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::error::Error;
use std::ops::Range;

use client::error::ObjectError;
use client::file::dirty::Position;
use client::file::mount::Mount;
use client::object::api::WriteConditions;
use client::object::metadata::ObjectMeta;
use client::object::versions::Deletion;
use client::trees::{FOR_EVER, TreeClient};
use client::volume::{self, Volume, VolumeOptions};
use proto::rows::BucketKind;
use proto::tree::change::{Caller, Create, Dentry};
use proto::tree::errno::Errno;
use tree::inode::ROOT;
use types::ids::Partition;
use types::names::{BucketName, ObjectKey};
use types::range_set::RangeSet;
use types::redundancy::Redundancy;

use super::server::Server;
use crate::content::content;
use crate::draw::Draw;

pub(super) const BLOCK: u64 = 4096;
pub(super) const VOLUME: &str = "volume";
const VOLUME_BLOCKS: u64 = 96;
const BUCKET: &str = "bucket";
const TREE: &str = "tree";

pub(super) type Done<T = ()> = Result<T, Box<dyn Error>>;

/// An object, a file or the volume, as `bixi damage` names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Name {
    Object(String),
    File(String),
    Volume,
}

#[derive(Default)]
pub(super) struct Data {
    /// The value and the size of each object and file.
    blobs: RefCell<BTreeMap<Name, (u64, u64)>>,
    /// The values that each block of the volume has had, the latest last.
    blocks: RefCell<BTreeMap<u64, Vec<u64>>>,
    /// What was acknowledged last.
    pub last_block: RefCell<Option<u64>>,
    pub last_blob: RefCell<Option<Name>>,
}

/// What the reads of all data have found, beside the right bytes.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Reads {
    pub failed: BTreeMap<Name, RangeSet>,
    /// Objects and files that do not exist.
    pub missing: Vec<Name>,
    /// Blocks of the volume that have an earlier content.
    pub older: Vec<u64>,
}

impl Data {
    /// The volume has a stored index and later records. It is returned attached, and the tree mounted.
    pub(super) async fn write(&self, server: &Server, policy: Redundancy, draw: &Draw) -> Done<(Volume, Mount)> {
        server.objects.create_bucket(&BucketName::new(BUCKET)?, "owner").await?;
        server.objects.create_bucket_of_kind(&BucketName::new(TREE)?, "owner", BucketKind::Tree).await?;
        volume::create(server.meta(), VOLUME, VOLUME_BLOCKS * BLOCK, policy, Partition(0), VolumeOptions::default())
            .await?;
        let volume = Volume::attach(&server.volumes, VOLUME, false, None).await?;
        for block in 0..VOLUME_BLOCKS / 2 {
            self.write_block(&volume, block, draw.word()).await?;
        }
        volume.detach().await?;
        let volume = Volume::attach(&server.volumes, VOLUME, false, None).await?;
        for _ in 0..draw.between(40, 60) {
            self.write_block(&volume, draw.below(VOLUME_BLOCKS), draw.word()).await?;
        }
        let mount = mount(server).await?;
        for number in 0..10 {
            let name =
                if number % 3 == 1 { Name::File(format!("f{number}")) } else { Name::Object(format!("o{number}")) };
            let size = if number == 2 { (1 << 20) + draw.below(1 << 18) } else { draw.between(20_000, 90_000) };
            self.write_blob(server, &mount, name, (draw.word(), size)).await?;
        }
        Ok((volume, mount))
    }

    async fn write_block(&self, volume: &Volume, block: u64, value: u64) -> Done {
        volume.write(block * BLOCK, content(value, BLOCK as usize)).await?;
        self.blocks.borrow_mut().entry(block).or_default().push(value);
        self.last_block.replace(Some(block));
        Ok(())
    }

    async fn write_blob(&self, server: &Server, mount: &Mount, name: Name, (value, size): (u64, u64)) -> Done {
        let bytes = content(value, size as usize);
        match &name {
            Name::Object(key) => {
                let bucket = server.objects.bucket(&BucketName::new(BUCKET)?).await?;
                let mut writer = server.objects.writer(&bucket);
                writer.write(bytes).await?;
                let conditions = WriteConditions::default();
                server.objects.put(&bucket, &ObjectKey::new(key)?, writer, ObjectMeta::default(), &conditions).await?;
            }
            Name::File(file) => {
                let at = Dentry::new(ROOT, file.clone());
                let opened = match mount.lookup(&Caller::default(), at.clone()).await {
                    Ok(found) => mount.open(found.inode).await,
                    Err(_) => {
                        let create = Create { at, mode: tree::mode::FILE, ..Create::default() };
                        mount.create_and_open(&Caller::default(), create).await
                    }
                };
                let (handle, _) = opened.map_err(errno)?;
                handle.write(Position::At(0), bytes).await.map_err(errno)?;
                handle.flush().await.map_err(errno)?;
                handle.release().await;
                mount.sync().await.map_err(errno)?;
            }
            Name::Volume => return Err("the volume is no blob".into()),
        }
        self.blobs.borrow_mut().insert(name.clone(), (value, size));
        self.last_blob.replace(Some(name));
        Ok(())
    }

    /// Fails if any read returns bytes that were never written there.
    pub(super) async fn read(&self, server: &Server) -> Done<Reads> {
        let mut reads = Reads::default();
        let mount = mount(server).await?;
        let blobs = self.blobs.borrow().clone();
        for (name, (value, size)) in blobs {
            let expected = content(value, size as usize);
            let mut pending = Vec::from_iter(std::iter::once(0..size));
            while let Some(range) = pending.pop() {
                match read_blob(server, &mount, &name, range.clone()).await {
                    Ok(Some(bytes)) if bytes == expected[range.start as usize..range.end as usize] => {}
                    Ok(Some(_)) => return Err(format!("{name:?} has wrong bytes in {range:?}").into()),
                    Ok(None) => reads.missing.push(name.clone()),
                    Err(_) if range.end - range.start > BLOCK => {
                        let middle = range.start + ((range.end - range.start) / 2).next_multiple_of(BLOCK);
                        pending.extend([range.start..middle, middle..range.end]);
                    }
                    Err(_) => reads.failed.entry(name.clone()).or_default().insert(range),
                }
            }
        }
        mount.stop().await.map_err(errno)?;
        let volume = Volume::attach(&server.volumes, VOLUME, true, None).await?;
        for block in 0..VOLUME_BLOCKS {
            let Ok(bytes) = volume.read(block * BLOCK, BLOCK).await else {
                reads.failed.entry(Name::Volume).or_default().insert(block * BLOCK..(block + 1) * BLOCK);
                continue;
            };
            let values = self.blocks.borrow().get(&block).cloned().unwrap_or_default();
            let mut contents = values.iter().rev().map(|value| content(*value, BLOCK as usize).to_vec());
            match contents.by_ref().chain([vec![0; BLOCK as usize]]).position(|one| one == bytes) {
                Some(0) => {}
                Some(_) => reads.older.push(block),
                None => return Err(format!("block {block} of the volume has wrong bytes").into()),
            }
        }
        volume.detach().await?;
        Ok(reads)
    }

    /// Writes an object or a file again, or the blocks of the volume in `ranges`.
    pub(super) async fn restore(&self, server: &Server, name: &Name, ranges: &RangeSet, draw: &Draw) -> Done {
        let Some(written) = self.blobs.borrow().get(name).copied() else {
            let volume = Volume::attach(&server.volumes, VOLUME, true, None).await?;
            for block in ranges.iter().flat_map(|range| range.start / BLOCK..range.end.div_ceil(BLOCK)) {
                self.write_block(&volume, block, draw.word()).await?;
            }
            return Ok(volume.detach().await?);
        };
        let mount = mount(server).await?;
        self.write_blob(server, &mount, name.clone(), written).await?;
        Ok(mount.stop().await.map_err(errno)?)
    }

    pub(super) async fn delete_object(&self, server: &Server, key: &str) -> Done {
        let bucket = server.objects.bucket(&BucketName::new(BUCKET)?).await?;
        server.objects.delete(&bucket, &ObjectKey::new(key)?, &Deletion::default()).await?;
        self.blobs.borrow_mut().remove(&Name::Object(key.to_owned()));
        Ok(())
    }

    /// Takes what these blocks hold now for their latest content. It must be zeros in a part of them, or an earlier content.
    pub(super) async fn forget_blocks(&self, server: &Server, ranges: &RangeSet, draw: &Draw) -> Done {
        let volume = Volume::attach(&server.volumes, VOLUME, true, None).await?;
        for block in ranges.iter().flat_map(|range| range.start / BLOCK..range.end.div_ceil(BLOCK)) {
            let bytes = volume.read(block * BLOCK, BLOCK).await?;
            let values = self.blocks.borrow().get(&block).cloned().unwrap_or_default();
            let agrees = |value: &u64| {
                content(*value, BLOCK as usize).iter().zip(&bytes).all(|(old, now)| old == now || *now == 0)
            };
            if !values.iter().any(agrees) && bytes.iter().any(|byte| *byte != 0) {
                return Err(format!("block {block} has foreign bytes after its loss was accepted").into());
            }
            self.write_block(&volume, block, draw.word()).await?;
        }
        Ok(volume.detach().await?)
    }
}

async fn mount(server: &Server) -> Done<Mount> {
    let bucket = server.objects.bucket(&BucketName::new(TREE)?).await?;
    let tree = TreeClient::new(server.meta().clone(), bucket.id, FOR_EVER);
    Ok(Mount::start(tree, server.objects.blobs().clone()).await.map_err(errno)?)
}

/// `None` if it does not exist, or is a file that has not got its bytes.
async fn read_blob(server: &Server, mount: &Mount, name: &Name, range: Range<u64>) -> Done<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    if let Name::Object(key) = name {
        let bucket = server.objects.bucket(&BucketName::new(BUCKET)?).await?;
        let info = match server.objects.head(&bucket, &ObjectKey::new(key)?).await {
            Err(ObjectError::NoSuchKey) => return Ok(None),
            found => found?,
        };
        let mut reader = server.objects.open(&info, range);
        while let Some(piece) = reader.next().await? {
            bytes.extend_from_slice(&piece);
        }
    } else if let Name::File(file) = name {
        let found = match mount.lookup(&Caller::default(), Dentry::new(ROOT, file.clone())).await {
            Err(Errno::NotFound) => return Ok(None),
            found => found.map_err(errno)?,
        };
        if found.size == 0 {
            return Ok(None);
        }
        let (handle, _) = mount.open_for_reading(found.inode).await.map_err(errno)?;
        let read = handle.read(range.start, (range.end - range.start) as usize).await;
        handle.release().await;
        bytes = read.map_err(errno)?.to_vec();
    }
    Ok(Some(bytes))
}

fn errno(errno: Errno) -> String {
    format!("{errno:?}")
}
