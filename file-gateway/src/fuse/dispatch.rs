//! Hands a request from the thread that reads `/dev/fuse` to the reactor, which answers the kernel directly.

use std::pin::{Pin, pin};
use std::rc::Rc;

use client::trees::Result;
use fuser::{FileHandle, INodeNo, Owner, ReplyEmpty, ReplyEntry, ReplyXattr, Request, RequestId};
use proto::tree::change::{Create, Remove, SetXattr};
use proto::tree::errno::Errno;
use proto::tree::query::Question;
use proto::tree::rows::Lock;
use tokio::sync::mpsc::UnboundedSender;

use super::convert::{self, Root};
use super::killed::{Kind, Served};
use super::plain_inodes::PlainInodes;
use super::process::Process;
use super::replies::{entry, xattr};
use super::service::Service;

/// A request on its way to the reactor. The queue is bounded by the processes that wait in the kernel.
pub(super) type Job = Box<dyn FnOnce(Rc<Service>) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

pub(super) struct Requests {
    pub root: Root,
    pub plain: PlainInodes,
    /// Listings carry attributes. That pays only if the kernel may keep them.
    pub lists_attributes: bool,
    pub fixed_options: String,
    pub jobs: UnboundedSender<Job>,
}

/// Runs `$work` on the reactor, then `$answer` with its value, or replies with its error. `fuser`'s replies share no trait for it.
/// `$kind` is a [`Kind`].
macro_rules! serve {
    ($kind:ident, $requests:ident, $request:ident, $reply:ident, |$service:ident| $work:expr) => {
        serve!($kind, $requests, $request, $reply, |$service| $work, |()| $reply.ok())
    };
    ($kind:ident, $requests:ident, $request:ident, $reply:ident, |$service:ident| $work:expr, |$value:pat_param| $answer:expr) => {{
        let process = Process::of($request);
        $requests.send(Box::new(move |$service| {
            Box::pin(async move {
                let result: Result<_> = {
                    let mut work = pin!(async { $work });
                    let result = $service
                        .killed
                        .run(Kind::$kind, $service.platform(), &$service.mount, process, work.as_mut())
                        .await;
                    match result {
                        Served::Done(result) => result,
                        Served::NotBegun => Err(Errno::Interrupted),
                        Served::Unfinished => {
                            $reply.error(convert::errno(Errno::Interrupted));
                            return $service.killed.finish(Kind::$kind, work).await;
                        }
                    }
                };
                match result {
                    Ok($value) => $answer,
                    Err(errno) => $reply.error(convert::errno(errno)),
                }
            })
        }))
    }};
}
pub(super) use serve;

impl Requests {
    pub fn send(&self, job: Job) {
        // If the reactor has stopped, the dropped reply answers EIO.
        let _ = self.jobs.send(job);
    }

    /// Takes references back from the kernel.
    pub fn forget_inodes(&self, counts: Vec<(INodeNo, u64)>) {
        let root = self.root;
        self.send(Box::new(move |service| {
            counts.into_iter().for_each(|(ino, count)| service.inodes.forget(root.inode(ino), count));
            Box::pin(async {})
        }));
    }

    pub fn make(&self, request: &Request, owner: Owner, create: Create, reply: ReplyEntry) {
        let root = self.root;
        let at = create.at.clone();
        serve!(
            Change,
            self,
            request,
            reply,
            |service| service.mount.create(&convert::caller(owner), create).await,
            |made| { entry(reply, &service, root, &at, &made) }
        );
    }

    pub fn remove(&self, request: &Request, remove: Remove, reply: ReplyEmpty) {
        serve!(Change, self, request, reply, |service| service.remove(remove).await);
    }

    pub fn change_xattr(&self, request: &Request, set: SetXattr, reply: ReplyEmpty) {
        if !tree::xattrs::is_supported(&set.name) {
            return reply.error(convert::errno(Errno::Unsupported));
        }
        let process = Process::of(request);
        serve!(Change, self, request, reply, |service| service.set_xattr(process, set).await);
    }

    pub fn read_xattr(&self, request: &Request, question: Question, size: u32, reply: ReplyXattr) {
        serve!(Other, self, request, reply, |service| service.mount.tree().ask_cached(question).await, |view| xattr(
            reply,
            size,
            &view.value
        ));
    }

    pub fn lock(&self, request: &Request, waiter: Option<RequestId>, fh: FileHandle, lock: Lock, reply: ReplyEmpty) {
        serve!(Other, self, request, reply, |service| match waiter {
            Some(request) => service.wait_for_lock(request.0, fh, lock).await,
            None => service.try_lock(fh, lock).await,
        });
    }
}
