//! The process behind a request: whether it may keep set-id bits, what it is doing, and whether it still waits.
//!
//! A request names neither groups nor capabilities, and on a mount that can be idmapped not even a user. `/proc` has them.

use std::pin::{Pin, pin};
use std::time::Duration;

use client::file::mount::Mount;
use futures_util::future::{Either, select};
use platform::Platform;
use proto::tree::change::Caller;

const CAP_FSETID: u64 = 1 << 4;
/// Stands for an unknown user, and for root without `CAP_FSETID`, since the tree lets user 0 keep set-id bits.
const NOBODY: u32 = 65_534;
/// The `uid_map` of the first user namespace. Any user can have all capabilities in another one, where they count for nothing.
const ALL_USERS: [&str; 3] = ["0", "0", "4294967295"];

/// How often the process of a request that takes long is looked at.
const WATCH_PERIOD: Duration = Duration::from_millis(200);
const SLEEP_POLLS_MAX: u32 = 100;
const SLEEP_POLL_PAUSE: Duration = Duration::from_millis(1);
const SIGKILL_BIT: u64 = 1 << (libc::SIGKILL - 1);
/// Programs that examine a mount before they unmount it, and that continue if the examination fails.
const UNMOUNT_PROGRAMS: [&str; 3] = ["umount", "fusermount", "fusermount3"];

/// Calls that take paths. The kernel repeats each of them once after ESTALE, and looks the names up again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SystemCall {
    /// It uses the file that a name stands for.
    Open,
    /// It makes, moves or removes a name.
    ChangeName,
}

impl SystemCall {
    pub fn changes_name(self) -> bool {
        self == SystemCall::ChangeName
    }

    /// Parses `/proc/PID/syscall`, which has the number and then the arguments.
    fn parse(line: &str) -> Option<SystemCall> {
        let mut words = line.split_whitespace();
        let number = words.next()?.parse::<libc::c_long>().ok()?;
        let mut open = |flags_index: usize| {
            let flags = u64::from_str_radix(words.nth(flags_index)?.strip_prefix("0x")?, 16).ok()? as i32;
            let exclusive = libc::O_CREAT | libc::O_EXCL;
            Some(if flags & exclusive == exclusive { SystemCall::ChangeName } else { SystemCall::Open })
        };
        match number {
            libc::SYS_openat => open(2),
            libc::SYS_openat2 | libc::SYS_execve | libc::SYS_execveat => Some(SystemCall::Open),
            libc::SYS_renameat2 | libc::SYS_linkat | libc::SYS_unlinkat => Some(SystemCall::ChangeName),
            libc::SYS_mkdirat | libc::SYS_mknodat | libc::SYS_symlinkat => Some(SystemCall::ChangeName),
            #[cfg(target_arch = "x86_64")]
            libc::SYS_open => open(1),
            #[cfg(target_arch = "x86_64")]
            libc::SYS_creat => Some(SystemCall::Open),
            #[cfg(target_arch = "x86_64")]
            libc::SYS_rename | libc::SYS_renameat | libc::SYS_link | libc::SYS_unlink => Some(SystemCall::ChangeName),
            #[cfg(target_arch = "x86_64")]
            libc::SYS_mkdir | libc::SYS_rmdir | libc::SYS_symlink => Some(SystemCall::ChangeName),
            // This is `renameat`, which the crate `libc` does not name for every C library.
            #[cfg(target_arch = "aarch64")]
            38 => Some(SystemCall::ChangeName),
            _ => None,
        }
    }
}

/// The ids in the header of a request.
#[derive(Clone, Copy)]
pub(super) struct Process {
    pid: u32,
    uid: Option<u32>,
    gid: Option<u32>,
    /// The kernel has indicated that this process may keep set-id bits.
    keeps_set_id: bool,
}

impl Process {
    pub fn new(pid: u32, uid: Option<u32>, gid: Option<u32>) -> Process {
        Process { pid, uid, gid, keeps_set_id: false }
    }

    /// Adjusts the process for a write that the kernel has not flagged as clearing set-id bits. The missing flag is
    /// trusted only if the request names no user, because only such kernels are certain to flag every write that must
    /// clear them.
    pub fn keeping_set_id(self) -> Process {
        Process { keeps_set_id: self.uid.is_none(), ..self }
    }

    /// The process as a caller of the tree, without its supplementary groups.
    pub fn caller(self) -> Caller {
        if self.keeps_set_id {
            return Caller::default();
        }
        Caller { uid: self.uid.unwrap_or(NOBODY), gid: self.gid.unwrap_or(NOBODY), ..Caller::default() }
    }

    /// The caller with its groups. It is user 0 exactly if it may keep set-id bits. A process outside this mount's pid namespace
    /// is judged by its request alone.
    pub async fn writer(self, platform: &Platform) -> Caller {
        let finding = move || self.parse(&self.read("status")?, self.read("uid_map").as_deref());
        platform.blocking_pool().run(finding).await.unwrap_or_else(|| self.caller())
    }

    /// The supplementary groups, if `/proc` shows the process.
    pub async fn groups(self, platform: &Platform) -> Option<Vec<u32>> {
        platform.blocking_pool().run(move || groups(&self.read("status")?)).await
    }

    /// The call that the process is in, as far as the mount is allowed to see that in `/proc`.
    pub async fn system_call(self, platform: &Platform) -> Option<SystemCall> {
        // `/proc` shows the call only once the process has gone to sleep.
        for _ in 0..SLEEP_POLLS_MAX {
            let line = platform.blocking_pool().run(move || self.read("syscall")).await?;
            if !line.starts_with("running") {
                return SystemCall::parse(&line);
            }
            platform.clock().sleep(SLEEP_POLL_PAUSE).await;
        }
        None
    }

    pub async fn is_named(self, platform: &Platform, program: &str) -> bool {
        platform.blocking_pool().run(move || self.read("comm")).await.is_some_and(|name| name.trim_end() == program)
    }

    /// The result of `work`, or `None` once the process has no use for it. The kernel lets a killed process end only when its
    /// request is answered, which may take minutes while the cluster is away. A program that unmounts is let go too,
    /// unless the mount has something to store.
    pub async fn unless_gone<T>(
        self,
        platform: &Platform,
        mount: &Mount,
        work: Pin<&mut impl Future<Output = T>>,
    ) -> Option<T> {
        let watching = pin!(async {
            loop {
                platform.clock().sleep(WATCH_PERIOD).await;
                let status = platform.blocking_pool().run(move || self.read("status")).await.unwrap_or_default();
                if is_killed(&status) || is_unmounting(&status) && mount.is_settled() {
                    return;
                }
            }
        });
        match select(work, watching).await {
            Either::Left((result, _)) => Some(result),
            Either::Right(_) => None,
        }
    }

    #[expect(clippy::disallowed_methods, reason = "FUSE is served on real machines only")]
    fn read(self, name: &str) -> Option<String> {
        std::fs::read(format!("/proc/{}/{name}", self.pid))
            .ok()
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    /// A kernel without user namespaces has no `uid_map`.
    fn parse(self, status: &str, uid_map: Option<&str>) -> Option<Caller> {
        let file_system_id = |name: &str| field(status, name)?.split_whitespace().next_back()?.parse::<u32>().ok();
        // A kernel thread may act for another user than its own.
        let uid = file_system_id("Uid:").filter(|uid| self.uid.is_none_or(|sent| sent == *uid))?;
        if has_bit(status, "CapEff:", CAP_FSETID) && uid_map.is_none_or(|map| map.split_whitespace().eq(ALL_USERS)) {
            return Some(Caller::default());
        }
        let groups = groups(status)?;
        let gid = self.gid.or_else(|| file_system_id("Gid:"))?;
        Some(Caller { uid: if uid == 0 { NOBODY } else { uid }, gid, groups, ..Caller::default() })
    }
}

/// Every fatal signal shows as a pending SIGKILL.
fn is_killed(status: &str) -> bool {
    ["SigPnd:", "ShdPnd:"].into_iter().any(|name| has_bit(status, name, SIGKILL_BIT))
}

fn groups(status: &str) -> Option<Vec<u32>> {
    Some(field(status, "Groups:")?.split_whitespace().filter_map(|group| group.parse().ok()).collect())
}

fn is_unmounting(status: &str) -> bool {
    field(status, "Name:").is_some_and(|name| UNMOUNT_PROGRAMS.contains(&name))
}

fn field<'a>(status: &'a str, name: &str) -> Option<&'a str> {
    status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}

fn has_bit(status: &str, name: &str, bit: u64) -> bool {
    field(status, name).and_then(|bits| u64::from_str_radix(bits, 16).ok()).is_some_and(|bits| bits & bit != 0)
}
