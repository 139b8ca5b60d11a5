//! The standby's side: brings a dataset, or the volumes of a group, from its newest snapshot to the one that the primary offers.
//!
//! All progress is in the dataset's row, so any worker can go on where another has stopped.

mod buckets;
mod fetching;
mod free_capacity;
mod history_share;
mod increments;
pub(crate) mod role_changes;
pub(crate) mod unreadable;
pub(crate) mod verification;
pub(crate) mod volumes;

use std::cell::Cell;
use std::rc::Rc;

use futures_util::future::try_join_all;
use platform::clock::Instant;
use proto::site::change::{AtStep, Commit, CreateCopy, DatasetAtEpoch, Named, Nothing, ReceiveStep, SiteChange};
use proto::site::link::{Member, PeerDataset, PeerQuestion, Prepare, SnapshotOffer};
use proto::site::query::ImportKeys;
use proto::site::questions;
use proto::site::rows::{DatasetKind, DatasetRow, Goal};
use types::checksum::crc64;
use types::ids::DatasetId;

use self::fetching::Allowance;
use self::free_capacity::{FailedTransfer, Misfits, Reserve};
use self::history_share::ReceivedSizes;
use self::unreadable::{ReadFailures, Remedy};
use self::volumes::Attachments;
use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::link::Link;
use crate::metadata::Dataset;
use crate::throttle::Throttle;

/// What the transfers of one process share.
pub(crate) struct Receiver {
    pub context: Rc<SiteContext>,
    pub throttle: Throttle,
    pub attachments: Attachments,
    /// The hash of the other site's KMS keys when they were last fetched.
    keys_hash: Cell<Option<u64>>,
    read_failures: ReadFailures,
    reserve: Reserve,
    misfits: Misfits,
    sizes: ReceivedSizes,
}

/// How a round has ended.
pub(crate) struct Pulled {
    pub asked: Instant,
    /// The standby has all writes up to this long before the snapshot was requested. It is `None` if the standby has
    /// received an older offer.
    pub age_ms: Option<u64>,
    pub has_committed: bool,
    /// The least pause that the primary wants before the next snapshot is requested.
    pub pause_ms: u64,
}

impl Receiver {
    pub fn new(context: &Rc<SiteContext>) -> Receiver {
        Receiver {
            context: Rc::clone(context),
            throttle: Throttle::default(),
            attachments: Attachments::default(),
            keys_hash: Cell::default(),
            read_failures: ReadFailures::default(),
            reserve: Reserve::default(),
            misfits: Misfits::default(),
            sizes: ReceivedSizes::default(),
        }
    }

    /// Asks for snapshots of one instant and receives them. `waits_for` says whether a clone's base is still to come.
    pub async fn pull(
        &self,
        link: &Rc<Link>,
        members: &[PeerDataset],
        waits_for: &dyn Fn(DatasetId) -> bool,
    ) -> Result<Pulled> {
        let first = members[0].id();
        let mut remedy = self.read_failures.remedy(first, self.context.clock().now());
        // A transfer that has begun again keeps its goal.
        if self.misfits.contains(first) {
            remedy.wants_later |=
                self.context.meta.find(first).await?.is_none_or(|own| own.view.row.transfer.is_none());
        }
        let result = self.pull_with(link, members, waits_for, remedy).await;
        self.read_failures.note(first, self.context.clock().now(), &result);
        if result.is_ok() {
            self.misfits.forget(first);
        }
        result
    }

    async fn pull_with(
        &self,
        link: &Rc<Link>,
        members: &[PeerDataset],
        waits_for: &dyn Fn(DatasetId) -> bool,
        remedy: Remedy,
    ) -> Result<Pulled> {
        let meta = &self.context.meta;
        let clock = self.context.clock();
        let known = try_join_all(members.iter().map(|member| self.known(member))).await?;
        let asked = clock.now();
        let asked_ms = clock.unix_ms();
        let prepare = Prepare {
            members: members
                .iter()
                .zip(&known)
                .map(|(member, own)| confirmation(member, own.as_ref(), remedy))
                .collect(),
        };
        let answer = link.ask(PeerQuestion::Prepare(prepare)).await?;
        let (taken_ms, Some(first)) =
            (clock.unix_ms(), answer.offers.first().filter(|_| answer.offers.len() == members.len()))
        else {
            return Err(SiteError::malformed_answer());
        };
        // The list of members may be hours old, and a volume that has joined a group must not go ahead alone.
        let has_moved = |(member, offer): (&PeerDataset, &SnapshotOffer)| {
            offer.description.volume.as_ref().is_some_and(|volume| volume.group != member.group)
        };
        if members.iter().zip(&answer.offers).any(has_moved) {
            return Err(SiteError::Outdated);
        }
        let asked_ms = first.age_ms.map(|age_ms| asked_ms.saturating_sub(age_ms));
        tracing::debug!(dataset = members[0].name, snapshot = ?first.name, first.base, asked_ms, "the primary offers");
        let pause_ms = answer.offers.iter().map(|offer| offer.pause_ms).max().unwrap_or(0);
        if first.description.kind() != DatasetKind::Volume {
            self.fetch_keys(link, answer.keys_hash).await?;
        }
        let mut datasets = Vec::new();
        for ((member, offer), own) in members.iter().zip(&answer.offers).zip(known) {
            let own = match own {
                Some(own) => own,
                None => {
                    let waits_for = |base| waits_for(base) && members.iter().all(|other| other.id() != base);
                    self.at_step_of(&self.create_copy(link, member, offer, &waits_for).await?).await?
                }
            };
            datasets.push(self.described(own, offer).await?);
        }
        let is_current = |(dataset, offer): (&Dataset, &SnapshotOffer)| {
            let row = &dataset.view.row;
            let newest = dataset.view.newest.as_ref();
            newest.is_some_and(|newest| newest.name == offer.name)
                && row.transfer.is_none()
                && !row.verification.is_repairing
        };
        if datasets.iter().zip(&answer.offers).all(is_current) {
            return Ok(Pulled { asked, age_ms: first.age_ms, has_committed: false, pause_ms });
        }
        let has_level = link.has_own_level(proto::level::PROVEN_MIRROR);
        let total_bytes = answer.offers.iter().fold(0, |sum: u64, offer| sum.saturating_add(offer.total_bytes));
        let mut spare_bytes = 0;
        // The last transfer of a switchover must end, because neither site takes writes until then.
        if self.misfits.contains(members[0].id()) && !first.is_final {
            spare_bytes = meta.spare_bytes().await?;
            self.misfits.require_chance(members[0].id(), clock.now(), total_bytes, spare_bytes)?;
        }
        let begun = datasets.iter().filter_map(|dataset| dataset.view.row.transfer.as_ref());
        let fetched_before: u64 = begun.map(|transfer| transfer.copied_bytes).sum();
        let mut allowance = Allowance { fetched_bytes: fetched_before.into(), limit: None };
        if has_level && answer.offers.iter().all(|offer| !offer.is_final) {
            allowance.limit = self.sizes.limit(&self.context, &datasets, total_bytes, fetched_before).await?;
        }
        let transfers = datasets.into_iter().zip(&answer.offers).map(async |(dataset, offer)| {
            if let Some((0, error)) = &allowance.limit {
                return Err(error.clone());
            }
            let SnapshotOffer { name, is_final, instant, total_bytes, .. } = *offer;
            let goal = Goal { name, is_final, instant, asked_ms: asked_ms.unwrap_or(0), taken_ms, total_bytes };
            let is_known_to_lack = !dataset.view.row.unreadable.is_empty();
            let takes_without_bytes = has_level && !is_final && (remedy.takes_without_bytes || is_known_to_lack);
            increments::receive(self, link, dataset, offer, goal, takes_without_bytes, &allowance).await
        });
        let rows = match try_join_all(transfers).await {
            Err(error @ SiteError::NoRoom(_)) => {
                let fetched_bytes = allowance.fetched_bytes.get();
                let failed = FailedTransfer { total_bytes, fetched_bytes, spare_bytes, error: error.clone() };
                self.misfits.note(members[0].id(), clock.now(), failed);
                self.give_room_back(members, fetched_bytes).await?;
                return Err(error);
            }
            rows => rows?,
        };
        let members = rows.iter().map(|row| AtStep { dataset: row.id, step: row.step, volume_epoch: 0 }).collect();
        meta.change(SiteChange::Commit(Commit { members })).await?;
        rows.iter().zip(&answer.offers).for_each(|(row, offer)| self.sizes.note(row.id(), offer));
        self.context.platform().cover("site commits a transfer");
        Ok(Pulled { asked, age_ms: first.age_ms, has_committed: true, pause_ms })
    }

    /// Frees what a transfer has stored before it found no room, so that the other datasets go on.
    async fn give_room_back(&self, members: &[PeerDataset], fetched_bytes: u64) -> Result<()> {
        let meta = &self.context.meta;
        let is_much = fetched_bytes >= free_capacity::WORTH_CHECKING;
        if is_much {
            self.context.objects.blobs().release_chunks();
        }
        for member in members {
            let mut row = meta.dataset(member.id()).await?.view.row;
            if row.transfer.is_none() {
                continue;
            }
            self.undo(&mut row).await?;
            // The rows of a first copy outlast an undo.
            if is_much && row.newest == 0 && row.kind() != DatasetKind::Accounts && row.diverged.is_empty() {
                meta.receive(&mut row, 0, ReceiveStep::Retire(Nothing {})).await?;
                meta.change_all_pages(SiteChange::Forget(Named { dataset: row.id })).await?;
            }
            self.context.platform().cover("site gives up a transfer that does not fit");
        }
        Ok(())
    }

    /// Undoes the half-received diff of a dataset, and updates `row` with the result.
    pub async fn undo(&self, row: &mut DatasetRow) -> Result<()> {
        self.context.meta.receive(row, 0, ReceiveStep::Undo(Nothing {})).await?;
        let undone = role_changes::finish(self, row.id()).await?;
        self.context.platform().cover("site undoes a transfer");
        // Any worker finishes an undo, and may have gone on with an offer of its own.
        if undone.transfer.is_some() || (undone.epoch, undone.newest) != (row.epoch, row.newest) {
            return Err(SiteError::Outdated);
        }
        *row = undone;
        Ok(())
    }

    /// The dataset, if this site has a copy. A name that is taken is found before the primary keeps a snapshot for nothing.
    async fn known(&self, member: &PeerDataset) -> Result<Option<Dataset>> {
        let meta = &self.context.meta;
        if let Some(own) = meta.find(member.id()).await? {
            return if own.view.row.epoch == member.epoch { Ok(Some(own)) } else { Err(SiteError::Outdated) };
        }
        if meta.has_name(member.kind(), member.name.clone()).await? {
            Err(SiteError::NameTaken(format!("name taken: the standby has a {:.200} of its own", member.name)))
        } else {
            Ok(None)
        }
    }

    /// A snapshot is complete only with the keys that its objects need.
    async fn fetch_keys(&self, link: &Link, hash: u64) -> Result<()> {
        if self.keys_hash.get() != Some(hash) {
            let answer = link.ask(PeerQuestion::KmsKeys(Nothing {})).await?;
            self.context.meta.ask(questions::AddKeys(ImportKeys { keys: answer.kms_keys, is_restore: false })).await?;
            self.keys_hash.set(Some(answer.keys_hash));
        }
        Ok(())
    }

    async fn create_copy(
        &self,
        link: &Link,
        member: &PeerDataset,
        offer: &SnapshotOffer,
        waits_for: &dyn Fn(DatasetId) -> bool,
    ) -> Result<DatasetRow> {
        let meta = &self.context.meta;
        let volume = offer.description.volume.clone().unwrap_or_default();
        let mut copy = CreateCopy {
            dataset: member.id,
            epoch: member.epoch,
            description: offer.description.clone(),
            ..CreateCopy::default()
        };
        if let Some(base) = &volume.clone_base {
            let parent = meta.find(base.dataset()).await?.filter(|parent| !parent.view.is_deleted);
            let has_base = |parent: &Dataset| {
                let found = parent.description.user_snapshots.iter().find(|own| own.is_same(&base.snapshot));
                // A snapshot that belongs to a transfer in progress does not count, because the transfer may still be
                // undone.
                found.is_some_and(|found| found.local < parent.view.row.newest)
            };
            copy.is_clone = parent.as_ref().is_some_and(has_base);
            // A parent that has already received a later snapshot will never receive the clone's base snapshot.
            let has_passed = |parent: &Dataset| {
                parent.view.newest.as_ref().is_some_and(|newest| {
                    newest.name.epoch == parent.view.row.epoch && newest.name.number > base.snapshot.local
                })
            };
            if !copy.is_clone && waits_for(base.dataset()) && !parent.as_ref().is_some_and(has_passed) {
                return Err(SiteError::Outdated);
            }
        }
        if volume.is_encrypted && !copy.is_clone {
            let key = link.ask(PeerQuestion::VolumeKey(Named { dataset: member.id })).await?.volume_key;
            copy.encryption =
                meta.ask(questions::WrapVolumeKey(key.ok_or_else(SiteError::malformed_answer)?)).await?.encryption;
        }
        meta.change_dataset(SiteChange::CreateCopy(copy)).await
    }

    /// The dataset once it follows the offer's description, and has no transfer to another snapshot.
    async fn described(&self, dataset: Dataset, offer: &SnapshotOffer) -> Result<Dataset> {
        let meta = &self.context.meta;
        let hash = crc64(&proto::encode(&offer.description));
        let mut row = dataset.view.row.clone();
        if row.transfer.as_ref().is_some_and(|transfer| transfer.goal.name != offer.name) {
            self.undo(&mut row).await?;
        }
        while row.description_hash != hash {
            meta.receive(&mut row, 0, ReceiveStep::Describe(offer.description.clone())).await?;
        }
        if row.step == dataset.view.row.step { Ok(dataset) } else { self.at_step_of(&row).await }
    }

    /// Reloads the dataset, and fails if it is no longer at the step of `row`. An offer is valid only while no other
    /// worker has advanced the dataset, since that worker may have received a later snapshot.
    async fn at_step_of(&self, row: &DatasetRow) -> Result<Dataset> {
        let dataset = self.context.meta.dataset(row.id()).await?;
        if dataset.view.row.step == row.step { Ok(dataset) } else { Err(SiteError::Outdated) }
    }
}

fn confirmation(member: &PeerDataset, own: Option<&Dataset>, remedy: Remedy) -> Member {
    Member {
        at: DatasetAtEpoch { dataset: member.id, epoch: member.epoch },
        complete: own.and_then(|own| own.view.newest.as_ref()).map(|newest| newest.name),
        verified: own.and_then(|own| own.snapshot_at(own.view.row.verification.snapshot)).map(|snapshot| snapshot.name),
        wants_later: remedy.wants_later,
    }
}
