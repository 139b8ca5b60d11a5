//! Serves the kernel's requests. Each is begun before the next is read, so cached answers leave at once, and an interrupt finds
//! its request. One that has to wait gets a task; the processes that wait in the kernel bound their number.

use std::io;
use std::pin::pin;
use std::rc::Rc;

use bytes::Bytes;
use client::trees::Result;
use futures_util::FutureExt;
use futures_util::future::{Either, select};
use platform::stop::Stop;
use proto::tree::errno::Errno;
use proto::tree::query::{AskEntries, AskInode, AskXattr, Question};

use super::convert::checked;
use super::device::{Device, Reply};
use super::killed::{Kind, Served};
use super::replies::{self, FuseAnswer};
use super::requests::{Decoder, Message, Operation, Request};
use super::service::Service;
use super::{control, flushing};

pub(super) struct Dispatcher {
    pub service: Rc<Service>,
    pub decoder: Decoder,
    pub fixed_options: Bytes,
    /// Once this has begun all requests fail, because [notifications](super::notifier) may be waiting for them.
    pub exit: Stop,
}

impl Dispatcher {
    /// Runs until the file system is unmounted.
    pub async fn run(self: Rc<Self>, mut device: Device) -> io::Result<()> {
        let tasks = self.service.platform().tasks();
        while let Some(bytes) = device.receive().await? {
            match self.decoder.decode(bytes).map_err(|_| io::Error::other("a request is cut short"))? {
                Message::Request(request) => {
                    let mut serving = Box::pin(Rc::clone(&self).serve(device.reply_to(request.id), request));
                    if serving.as_mut().now_or_never().is_none() {
                        tasks.spawn(serving);
                    }
                }
                Message::Refused(id, errno) => device.reply_to(id).fail(errno),
                Message::Forget(counts) => {
                    counts.into_iter().for_each(|(inode, count)| self.service.inodes.forget(inode, count));
                }
                Message::Interrupt(id) => self.service.interrupt(id),
            }
        }
        Ok(())
    }

    async fn serve(self: Rc<Self>, reply: Reply, request: Request) {
        let service = &*self.service;
        let platform = service.platform();
        let _timer = platform.meters().files.start(platform.clock());
        let kind = kind_of(&request.operation);
        let process = request.process;
        let mut work = pin!(self.answer(request));
        let serving = service.killed.run(kind, platform, &service.mount, process, work.as_mut());
        let served = match select(pin!(self.exit.begun()), pin!(serving)).await {
            Either::Left(_) => Served::Done(Err(Errno::Io)),
            Either::Right((served, _)) => served,
        };
        match served {
            Served::Done(Ok(answer)) => replies::send(service, self.decoder.root, reply, answer),
            Served::Done(Err(errno)) => reply.fail(errno),
            Served::NotBegun => reply.fail(Errno::Interrupted),
            Served::Unfinished => {
                reply.fail(Errno::Interrupted);
                service.killed.finish(kind, work).await;
            }
        }
    }

    async fn answer(&self, Request { id, process, operation }: Request) -> Result<FuseAnswer> {
        let service = &*self.service;
        let mount = &*service.mount;
        let done = |()| FuseAnswer::Done;
        match operation {
            Operation::Lookup(at) => Ok(FuseAnswer::Entry { attributes: service.lookup(at.clone()).await?, at }),
            Operation::GetAttributes { inode } => {
                service.get_attributes(process, inode).await.map(FuseAnswer::Attributes)
            }
            Operation::SetAttributes { handle, set } => {
                service.set_attributes(process, handle, set).await.map(FuseAnswer::Attributes)
            }
            Operation::ReadLink { inode } => {
                Ok(FuseAnswer::Data(mount.tree().ask_cached(Question::Stat(AskInode { inode })).await?.target))
            }
            Operation::Make { owner, create } => {
                Ok(FuseAnswer::Entry { at: create.at.clone(), attributes: mount.create(&owner, create).await? })
            }
            Operation::Remove(remove) => service.remove(remove).await.map(done),
            Operation::Rename { rename, whiteout_owner } => service.rename(rename, whiteout_owner).await.map(done),
            Operation::Link(link) => {
                Ok(FuseAnswer::Entry { at: link.at.clone(), attributes: service.link(process, link).await? })
            }
            Operation::Open { inode, flags } => {
                Ok(FuseAnswer::Opened { file: service.open(process, inode, flags).await?, flags })
            }
            Operation::Create { owner, create, flags } => {
                let at = create.at.clone();
                Ok(FuseAnswer::Created { at, file: service.create(process, owner, create, flags).await?, flags })
            }
            Operation::CreateUnnamed { owner, create, flags } => Ok(FuseAnswer::Created {
                at: create.at.clone(),
                file: mount.create_unnamed(&owner, create).await?,
                flags,
            }),
            Operation::ReadPages { handle, offset, len } => {
                service.read_pages(handle, offset, len).await.map(FuseAnswer::Data)
            }
            Operation::ReadDirectly { handle, offset, len } => {
                service.read_directly(handle, offset, len).await.map(FuseAnswer::Data)
            }
            Operation::WritePages { handle, offset, data } => {
                let len = data.len() as u32;
                service.write_pages(handle, offset, data).await.map(|()| FuseAnswer::Written(len))
            }
            Operation::Write { handle, offset, data, flags, clears_set_id } => {
                let len = data.len() as u32;
                let process = if clears_set_id { process } else { process.keeping_set_id() };
                service.write(process, handle, offset, flags, data).await.map(|()| FuseAnswer::Written(len))
            }
            Operation::Close { handle, lock_owner } => service.close(handle, lock_owner).await.map(done),
            Operation::Release(handle) => service.release(handle).await.map(done),
            Operation::Sync(handle) => service.handle(handle)?.flush().await.map(done),
            Operation::SyncDirectory(handle) => service.sync_directory(handle).await.map(done),
            Operation::SyncAll => mount.sync().await.map(done),
            Operation::List { inode, after, room, with_attributes } => {
                let max = (room / replies::listed_len(1, with_attributes)) as u32;
                let ask = AskEntries { inode, after, max, with_attributes };
                Ok(FuseAnswer::Listing { ask, entries: mount.list(&checked(), ask).await?.entries, room })
            }
            Operation::Space { inode } => service.space(process, self.decoder.root, inode).await.map(FuseAnswer::Space),
            Operation::SetXattr(set) if !tree::xattrs::is_supported(&set.name) => Err(Errno::Unsupported),
            Operation::SetXattr(set) => service.set_xattr(process, set).await.map(done),
            Operation::GetXattr { ask, room } => Ok(FuseAnswer::Xattr { value: self.xattr(ask).await?, room }),
            Operation::ListXattrs { inode, room } => {
                let names = mount.tree().ask_cached(Question::XattrNames(AskInode { inode })).await?;
                Ok(FuseAnswer::Xattr { value: names.value, room })
            }
            Operation::TestLock(handle, lock) => {
                Ok(FuseAnswer::Lock(service.handle(handle)?.test_lock(lock).await?.unwrap_or_default()))
            }
            Operation::TryLock(handle, lock) => service.try_lock(handle, lock).await.map(done),
            Operation::WaitForLock(handle, lock) => service.wait_for_lock(id, handle, lock).await.map(done),
            Operation::Allocate(handle, allocate) => service.allocate(process, handle, allocate).await.map(done),
            Operation::Seek { handle, offset, whence } => {
                service.seek(handle, offset, whence).await.map(FuseAnswer::Offset)
            }
            Operation::Copy { source, target, range } => {
                Ok(FuseAnswer::Written(service.copy(process, source, target, range).await? as u32))
            }
        }
    }

    async fn xattr(&self, ask: AskXattr) -> Result<Bytes> {
        if ask.name == control::FIXED_OPTIONS.to_bytes() {
            Ok(self.fixed_options.clone())
        } else if ask.name == control::FLUSH.to_bytes() {
            flushing::flush(&self.service.mount).await.map(|()| Bytes::new())
        } else if tree::xattrs::is_supported(&ask.name) {
            Ok(self.service.mount.tree().ask_cached(Question::Xattr(ask)).await?.value)
        } else {
            Err(Errno::Unsupported)
        }
    }
}

fn kind_of(operation: &Operation) -> Kind {
    match operation {
        Operation::SetAttributes { .. }
        | Operation::Make { .. }
        | Operation::Remove(_)
        | Operation::Rename { .. }
        | Operation::Link(_)
        | Operation::Create { .. }
        | Operation::CreateUnnamed { .. }
        | Operation::WritePages { .. }
        | Operation::Write { .. }
        | Operation::SetXattr(_)
        | Operation::Allocate(..)
        | Operation::Copy { .. } => Kind::Change,
        _ => Kind::Other,
    }
}
