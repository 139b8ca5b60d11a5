//! Heartbeats, and what a process knows from the leader's last answer to one.

use std::rc::Weak;
use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use platform::clock::Instant;
use proto::plans::{DiskReport, Heartbeat, HeartbeatAck, WriteAdvice};
use proto::rows::RedundancyRow;
use proto::service::{Answer, Request};
use proto::verdict::{SickParts, Sickness};

use super::{MetaClient, MetaClientState, MetaError, ReleasesChunks, unexpected_answer};

/// A new leader has no verdicts in its first answers. One that leaves them out of more answers than this is an older program.
const ANSWERS_WITHOUT_VERDICTS_MAX: u32 = 5;

/// The leader's verdicts, as this process last heard them.
#[derive(Default)]
pub(super) struct HeardVerdicts {
    parts: Option<Arc<SickParts>>,
    answers_without: u32,
    /// How often a disk has turned slow.
    slowed_count: u64,
}

/// What a client knows from the answers to its heartbeats, for the other reactors of its process.
pub struct Heard {
    advice: WriteAdvice,
    redundancy: Option<RedundancyRow>,
    level: u64,
    sick_parts: Option<Arc<SickParts>>,
}

impl MetaClient {
    /// Checksum of the certificate authorities that the cluster trusts (see `MutualTls::trust`; 0 if not reported yet),
    /// and when a heartbeat was last answered.
    pub fn trust(&self) -> (u64, Instant) {
        self.0.trust.get()
    }

    /// The admin ports of a few nodes, as a leader last named them.
    pub fn admin_addresses(&self) -> Vec<String> {
        self.0.admin_addresses.borrow().clone()
    }

    /// What the answer to the last heartbeat advised.
    pub fn advice(&self) -> WriteAdvice {
        self.0.advice.get()
    }

    /// The highest feature level that a leader has named to this client. The cluster may have a higher one by now.
    pub(crate) fn heard_level(&self) -> u64 {
        self.0.heard_level.get()
    }

    pub(crate) fn hear_level(&self, level: u64) {
        self.0.heard_level.update(|heard| heard.max(level));
    }

    /// Sets the write advice by hand, for a client that does not send heartbeats yet.
    pub fn set_advice(&self, advice: WriteAdvice) {
        self.0.advice.set(advice);
    }

    /// Reports that this process and its disks are alive, and forgets the session if it has ended. The reply lists the
    /// disks that were removed from the pool.
    pub async fn heartbeat(&self, disks: Vec<DiskReport>) -> Result<HeartbeatAck, MetaError> {
        self.send_heartbeat(Heartbeat { disks, ..Heartbeat::default() }).await
    }

    pub(crate) fn add_writer(&self, writer: Weak<dyn ReleasesChunks>) {
        let mut writers = self.0.writers.borrow_mut();
        writers.retain(|writer| writer.strong_count() > 0);
        writers.push(writer);
    }

    pub fn heard(&self) -> Heard {
        let MetaClientState { advice, redundancy, heard_level, .. } = &*self.0;
        Heard {
            advice: advice.get(),
            redundancy: redundancy.get(),
            level: heard_level.get(),
            sick_parts: self.sick_parts(),
        }
    }

    /// Takes over what another reactor has heard. A client sends no heartbeats of its own before it has a session.
    pub fn adopt(&self, heard: Heard) {
        self.set_advice(heard.advice);
        self.hear_level(heard.level);
        if self.session() == 0 {
            self.set_sick_parts(heard.sick_parts);
            self.set_redundancy(heard.redundancy);
        }
    }

    fn set_redundancy(&self, redundancy: Option<RedundancyRow>) {
        if self.0.redundancy.replace(redundancy) != redundancy {
            self.0.redundancy_changed.notify_waiters();
        }
    }

    /// Returns when a heartbeat's answer names another redundancy than the one before.
    pub(crate) async fn redundancy_changed(&self) {
        self.0.redundancy_changed.notified().await;
    }

    /// The parts that the leader calls sick; `None` if it gives no verdicts.
    pub fn sick_parts(&self) -> Option<Arc<SickParts>> {
        self.0.verdicts.borrow().parts.clone()
    }

    /// Sets them by hand, for a client that does not send heartbeats yet.
    pub fn set_sick_parts(&self, parts: Option<Arc<SickParts>>) {
        let mut heard = self.0.verdicts.borrow_mut();
        let is_new = |disk: &&u64| heard.parts.as_ref().is_none_or(|old| old.slow_disks.binary_search(disk).is_err());
        let added = parts.iter().flat_map(|parts| &parts.slow_disks).filter(is_new).count() as u64;
        *heard = HeardVerdicts { parts, answers_without: 0, slowed_count: heard.slowed_count + added };
    }

    /// Whether the leader calls the machine of this process slow.
    pub fn is_machine_slow(&self) -> bool {
        let parts = self.sick_parts();
        parts.iter().flat_map(|parts| &parts.own.verdicts).any(|verdict| verdict.sickness() == Sickness::SlowMachine)
    }

    /// Whether the leader calls a disk slow or silent for this process.
    pub(crate) fn is_disk_sick(&self, disk: u64) -> bool {
        self.0.verdicts.borrow().parts.as_ref().is_some_and(|parts| {
            parts.slow_disks.binary_search(&disk).is_ok() || parts.silent_disks.binary_search(&disk).is_ok()
        })
    }

    /// Whether the leader judges the speed of a disk.
    pub(crate) fn is_disk_judged(&self, disk: u64) -> bool {
        self.0
            .verdicts
            .borrow()
            .parts
            .as_ref()
            .is_some_and(|parts| !parts.is_partial && parts.unmeasured_disks.binary_search(&disk).is_err())
    }

    /// How often the leader has called a disk slow for this process.
    pub(crate) fn slowed_count(&self) -> u64 {
        self.0.verdicts.borrow().slowed_count
    }

    /// Sends a heartbeat, to which it adds the name and the session of this process.
    #[boxed(?Send)]
    pub async fn send_heartbeat(&self, beat: Heartbeat) -> Result<HeartbeatAck, MetaError> {
        let session = self.session();
        let sessions = if session == 0 { Vec::new() } else { vec![session] };
        let beat = Request::Heartbeat(Box::new(Heartbeat {
            sessions,
            node: self.0.name.clone(),
            known_level: proto::level::CURRENT,
            revocations: self.0.peers.revocations().known(),
            ..beat
        }));
        let Answer::HeartbeatAck(mut ack) = self.ask(self.0.peers.new_request(), &beat).await?.answer else {
            return Err(unexpected_answer());
        };
        self.0.trust.set((ack.trust, self.platform().clock().now()));
        // Below that level no host can be revoked, and an older leader sends no list.
        let is_too_low = ack.level < proto::level::REVOKED_HOSTS;
        if let Some(list) = ack.revoked_hosts.take().or_else(|| is_too_low.then(Box::default)) {
            self.0.peers.revocations().adopt(self.0.peers.cluster(), &list);
        }
        self.0.advice.set(ack.advice);
        self.hear_level(ack.level);
        if !ack.admin_addresses.is_empty() {
            self.0.admin_addresses.replace(std::mem::take(&mut ack.admin_addresses));
        }
        if ack.sick_parts.is_some() || self.0.verdicts.borrow().answers_without >= ANSWERS_WITHOUT_VERDICTS_MAX {
            self.set_sick_parts(ack.sick_parts.take().map(Arc::from));
        } else {
            self.0.verdicts.borrow_mut().answers_without += 1;
        }
        self.set_redundancy(ack.redundancy);
        if !ack.chunks_to_release.is_empty() {
            let writers = Vec::from_iter(self.0.writers.borrow().iter().filter_map(Weak::upgrade));
            writers.iter().for_each(|writer| writer.release(&ack.chunks_to_release));
        }
        if ack.ended.contains(&session) && self.0.session.get() == session {
            self.0.session.set(0);
        }
        Ok(*ack)
    }
}
