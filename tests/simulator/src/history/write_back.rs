//! What mounts with write-back have done to their tree. It outlives their processes.
//!
//! The mounts append numbered records to log files. A record that was synced is never lost, and the surviving records
//! of a mount are a prefix of those it wrote. A record whose file was only closed is seen by every later read, unless
//! its mount has lost its lease since. A mount that does not die loses no record: each is in its log, or is saved aside.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use platform::clock::Instant;
use types::ids::BucketId;

/// The interval at which a mount checks its lease.
pub(crate) const LEASE_CHECK_PERIOD: Duration = Duration::from_millis(25);
/// The mark that a mount passes when it has completed an append under a delegation.
pub(crate) const RECORD_QUEUED: &str = "record of a mount is queued";
/// The leader waits ten seconds for a queue that is stuck.
const STUCK_AFTER: Duration = Duration::from_secs(9);

#[derive(Default)]
pub(crate) struct WriteBackHistory {
    pub bucket: BucketId,
    /// The inodes of the log files, oldest first.
    pub logs: Vec<u64>,
    /// By number.
    pub records: Vec<Record>,
    pub mounts: Vec<LeaseHistory>,
    /// By log, the session that has its lock.
    pub lock_holders: BTreeMap<u64, u64>,
    chain_count: u64,
    /// By log and mount, when that mount last changed or locked it.
    pub uses: BTreeMap<(u64, usize), Instant>,
    /// The numbers of the records that are found among saved changes.
    pub saved: BTreeSet<usize>,
}

pub(crate) struct Record {
    pub log: u64,
    pub mount: usize,
    /// An id shared by the records that one mount has appended in a row, without an error or a discard between them.
    pub chain: u64,
    pub began: Instant,
    pub closed: Option<Instant>,
    /// Its write has succeeded, and no call has reported a lack of room for it.
    pub is_confirmed: bool,
    pub is_synced: bool,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct LeaseHistory {
    pub last_check: Instant,
    /// When the mount was last found without the lease that it had at the check before.
    pub last_lapse: Instant,
    /// Its process has lived until it was unmounted.
    pub has_finished: bool,
}

impl LeaseHistory {
    /// A process that is paused or dead makes no checks.
    pub fn is_running(&self, now: Instant) -> bool {
        now <= self.last_check + LEASE_CHECK_PERIOD * 2
    }

    pub fn has_held_since(&self, moment: Instant, now: Instant) -> bool {
        self.is_running(now) && self.last_lapse < moment
    }
}

impl WriteBackHistory {
    /// Describes what is wrong with the content of a log whose read started at `began`. With `excuses_lapses`, the
    /// check allows for mounts that have lost their lease.
    pub fn judge_read(
        &self,
        log: u64,
        bytes: &[u8],
        began: Instant,
        now: Instant,
        excuses_lapses: bool,
    ) -> Option<String> {
        let Some(found) = self.numbers(log, bytes) else {
            return Some(format!("log {log} has a torn, repeated or foreign record"));
        };
        let must_show = |record: &Record| {
            let mount = &self.mounts[record.mount];
            let could_send =
                if excuses_lapses { mount.has_held_since(record.began, now) } else { mount.is_running(now) };
            record.closed.is_some_and(|closed| closed < began) && could_send && now < record.began + STUCK_AFTER
        };
        let mut own = self.records.iter().enumerate().filter(|(_, record)| record.log == log);
        let (number, _) = own.find(|(number, record)| !found.contains(number) && must_show(record))?;
        Some(format!("a read of log {log} misses record {number}, which was closed before"))
    }

    /// What is wrong with the final content of all logs.
    pub fn judge_end(&self, contents: &BTreeMap<u64, Vec<u8>>) -> Option<String> {
        let mut found = BTreeSet::new();
        let mut broken_chains = BTreeMap::new();
        for (log, bytes) in contents {
            let Some(numbers) = self.numbers(*log, bytes) else {
                return Some(format!("log {log} has a torn, repeated or foreign record"));
            };
            found.extend(numbers);
        }
        for (number, record) in self.records.iter().enumerate() {
            let is_kept = found.contains(&number) || self.saved.contains(&number);
            if record.is_confirmed && self.mounts[record.mount].has_finished && !is_kept {
                return Some(format!("record {number} of a healthy mount is neither in its log nor saved"));
            }
            match (found.contains(&number), broken_chains.get(&record.chain)) {
                (false, _) if record.is_synced => return Some(format!("synced record {number} is lost")),
                (false, _) => _ = broken_chains.insert(record.chain, number),
                (true, Some(lost)) => return Some(format!("record {number} has outlived the earlier record {lost}")),
                (true, None) => {}
            }
        }
        None
    }

    pub fn new_chain(&mut self) -> u64 {
        self.chain_count += 1;
        self.chain_count
    }

    /// The last record that another mount has completed locally, if that mount has no lease now.
    pub fn stranded_record(&self, own_mount: usize, now: Instant) -> Option<usize> {
        self.records.iter().rposition(|record| {
            let mount = &self.mounts[record.mount];
            let has_lapsed = mount.is_running(now) && mount.last_lapse == mount.last_check;
            record.mount != own_mount && has_lapsed && record.closed == Some(record.began) && !record.is_synced
        })
    }

    pub fn note_saved(&mut self, bytes: &[u8]) {
        self.saved.extend(bytes.as_chunks::<8>().0.iter().map(|word| u64::from_be_bytes(*word) as usize));
    }

    /// Whether a log that this mount has used since a moment was ever used by another.
    pub fn has_shared_since(&self, mount: usize, moment: Instant) -> bool {
        let mut own = self.uses.iter().filter(|((_, user), at)| *user == mount && **at >= moment);
        own.any(|((log, _), _)| self.uses.range((*log, 0)..=(*log, usize::MAX)).count() > 1)
    }

    /// A log consists of big-endian record numbers.
    fn numbers(&self, log: u64, bytes: &[u8]) -> Option<BTreeSet<usize>> {
        let (words, rest) = bytes.as_chunks::<8>();
        let numbers: BTreeSet<usize> = words.iter().map(|word| u64::from_be_bytes(*word) as usize).collect();
        let is_own = |number: &usize| self.records.get(*number).is_some_and(|record| record.log == log);
        (rest.is_empty() && numbers.len() == words.len() && numbers.iter().all(is_own)).then_some(numbers)
    }
}
