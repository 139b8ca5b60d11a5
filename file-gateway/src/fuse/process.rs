//! The process behind a request, as far as it decides whether a change of content clears set-id bits.
//!
//! The kernel clears them itself, but not for descriptors that bypass its cache, not if another mount has set them since it last
//! looked, and not a set-gid bit without group execute. A request names neither groups nor capabilities; `/proc` has them.

use fuser::Request;
use platform::Platform;
use proto::tree::change::Caller;

const CAP_FSETID: u64 = 1 << 4;
/// Stands for an unknown user, and for root without `CAP_FSETID`, since the tree lets user 0 keep set-id bits.
const NOBODY: u32 = 65_534;
/// The `uid_map` of the first user namespace. Any user can have all capabilities in another one, where they count for nothing.
const ALL_USERS: [&str; 3] = ["0", "0", "4294967295"];

/// The ids in the header of a request.
#[derive(Clone, Copy)]
pub(super) struct Process {
    pid: u32,
    uid: u32,
    gid: u32,
}

impl Process {
    pub fn of(request: &Request) -> Process {
        Process { pid: request.pid(), uid: request.uid().unwrap_or(NOBODY), gid: request.gid().unwrap_or(NOBODY) }
    }

    pub fn caller(self) -> Caller {
        Caller { uid: self.uid, gid: self.gid, ..Caller::default() }
    }

    /// The caller with its groups. It is user 0 exactly if it may keep set-id bits. A process outside this mount's pid namespace
    /// is judged by its ids alone.
    pub async fn writer(self, platform: &Platform) -> Caller {
        #[expect(clippy::disallowed_methods, reason = "FUSE is served on real machines only")]
        let read = move |name: &str| std::fs::read(format!("/proc/{}/{name}", self.pid)).ok();
        let text = move |name: &str| read(name).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        let found =
            platform.blocking_pool().run(move || self.parse(&text("status")?, text("uid_map").as_deref())).await;
        found.unwrap_or_else(|| self.caller())
    }

    /// A kernel without user namespaces has no `uid_map`.
    fn parse(self, status: &str, uid_map: Option<&str>) -> Option<Caller> {
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).map(str::split_whitespace);
        // A kernel thread may act for another user than its own.
        field("Uid:")?.next_back().filter(|file_system_uid| file_system_uid.parse() == Ok(self.uid))?;
        let has_capability = u64::from_str_radix(field("CapEff:")?.next()?, 16).ok()? & CAP_FSETID != 0;
        if has_capability && uid_map.is_none_or(|map| map.split_whitespace().eq(ALL_USERS)) {
            return Some(Caller::default());
        }
        let groups = field("Groups:")?.filter_map(|group| group.parse().ok()).collect();
        Some(Caller { uid: if self.uid == 0 { NOBODY } else { self.uid }, groups, ..self.caller() })
    }
}
