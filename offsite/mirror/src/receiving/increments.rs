//! The increments of a transfer: one to each user's snapshot that the standby lacks, in their order, and one to the goal.

use std::rc::Rc;

use client::volume::{self, Volume};
use proto::site::change::{BeginIncrement, EndIncrement, ReceiveStep};
use proto::site::link::{DiffRequest, PeerQuestion, PinRequest, SnapshotOffer};
use proto::site::rows::{DatasetKind, DatasetRow, Goal, Increment, SnapshotName};

use super::fetching::{Allowance, Fetcher};
use super::{Receiver, buckets, volumes};
use crate::error::{Result, SiteError};
use crate::link::Link;
use crate::metadata::Dataset;

/// Returns the dataset's row once only the commit is left.
pub(super) async fn receive(
    receiver: &Receiver,
    link: &Rc<Link>,
    dataset: Dataset,
    offer: &SnapshotOffer,
    goal: Goal,
    takes_without_bytes: bool,
    allowance: &Allowance,
) -> Result<DatasetRow> {
    let mut row = dataset.view.row.clone();
    let volume = match row.kind() {
        DatasetKind::Volume => Some(receiver.attachments.take(&receiver.context, &dataset.view).await?),
        _ => None,
    };
    // Check the dataset's step first. An open increment continues with writes to the volume, which carry no step
    // number. From here on the volume's epoch fences them.
    if volume.is_some() && row.transfer.is_some() {
        receiver.at_step_of(&row).await?;
    }
    let transfer = RunningTransfer {
        receiver,
        link,
        dataset: &dataset,
        offer,
        goal,
        volume: volume.as_ref(),
        takes_without_bytes,
        allowance,
    };
    match transfer.all_increments(&mut row).await {
        Ok(()) => volume.into_iter().for_each(|volume| receiver.attachments.keep(&receiver.context, row.id(), volume)),
        Err(SiteError::SnapshotGone) if row.transfer.is_some() => {
            receiver.undo(&mut row).await?;
            return Err(SiteError::Outdated);
        }
        // The volume is not kept attached after an error. Its next owner does not wait for writes still in flight, but
        // fences them.
        Err(error) => return Err(error),
    }
    Ok(row)
}

struct RunningTransfer<'a> {
    receiver: &'a Receiver,
    link: &'a Rc<Link>,
    dataset: &'a Dataset,
    offer: &'a SnapshotOffer,
    goal: Goal,
    volume: Option<&'a Volume>,
    /// See [`Fetcher::takes_without_bytes`].
    takes_without_bytes: bool,
    allowance: &'a Allowance,
}

impl RunningTransfer<'_> {
    async fn all_increments(&self, row: &mut DatasetRow) -> Result<()> {
        let offered = &self.offer.description.user_snapshots;
        let own = &self.dataset.description.user_snapshots;
        let received = offered
            .iter()
            .filter(|snapshot| snapshot.local < self.offer.local && own.iter().any(|own| own.is_same(snapshot)));
        let mut passed = received.map(|snapshot| snapshot.local).fold(self.offer.base, u64::max);
        while row.transfer.as_ref().is_none_or(|transfer| transfer.received.is_none()) {
            match row.transfer.as_ref().and_then(|transfer| transfer.increment.clone()) {
                Some(increment) => {
                    passed = passed.max(increment.user_snapshot.as_ref().map_or(0, |snapshot| snapshot.local));
                    self.receive_increment(row, increment).await?;
                }
                None => self.begin_increment(row, &mut passed).await?,
            }
        }
        Ok(())
    }

    /// The snapshot that both sites have, unless a repair wants everything compared.
    fn base(&self) -> Option<SnapshotName> {
        let newest = self.dataset.view.newest.as_ref().map(|newest| newest.name);
        newest.filter(|_| self.offer.base != 0 && !self.dataset.view.row.verification.is_repairing)
    }

    /// Begins the increment to the first of the users' snapshots after `passed` that the primary still has, or else to the goal.
    async fn begin_increment(&self, row: &mut DatasetRow, passed: &mut u64) -> Result<()> {
        let meta = &self.receiver.context.meta;
        let reached = row.transfer.as_ref().map_or(self.base(), |transfer| transfer.reached);
        let mut increment = Increment { target: self.goal.name, size: self.offer.size, ..Increment::default() };
        for snapshot in &self.offer.description.user_snapshots {
            if snapshot.local <= *passed || snapshot.local >= self.offer.local {
                continue;
            }
            *passed = snapshot.local;
            let pinned = self
                .link
                .ask(PeerQuestion::Pin(PinRequest { dataset: row.id, local: snapshot.local, reached }))
                .await?;
            if let Some(target) = pinned.names.first() {
                increment = Increment {
                    target: *target,
                    size: snapshot.size,
                    user_snapshot: Some(snapshot.clone()),
                    ..Increment::default()
                };
                break;
            }
        }
        if self.volume.is_some() && reached.is_none() {
            let own = volume::named(&meta.0, &self.dataset.view.name).await?;
            let is_untouched = row.newest == 0 && self.volume.is_some_and(Volume::is_unwritten);
            let has_base = self.offer.description.volume.as_ref().is_some_and(|volume| volume.clone_base.is_some());
            increment.is_from_clone_base = is_untouched && own.base.is_some() && has_base;
            increment.compares = !increment.is_from_clone_base && (!is_untouched || own.base.is_some());
        }
        meta.receive(
            row,
            self.volume_epoch(),
            ReceiveStep::Begin(BeginIncrement { goal: self.goal, base: self.base(), increment }),
        )
        .await
    }

    async fn receive_increment(&self, row: &mut DatasetRow, increment: Increment) -> Result<()> {
        let context = &self.receiver.context;
        let transfer = row.transfer.clone().unwrap_or_default();
        let reached = transfer.reached;
        let base = transfer.base;
        let target = increment.target;
        let diff = DiffRequest {
            dataset: row.id,
            reached,
            base,
            target,
            is_from_clone_base: increment.is_from_clone_base,
            cursor: increment.cursor.clone(),
        };
        let fetcher = Fetcher {
            context,
            throttle: &self.receiver.throttle,
            reserve: (!self.goal.is_final).then_some(&self.receiver.reserve),
            link: self.link,
            diff,
            takes_without_bytes: self.takes_without_bytes,
            allowance: self.allowance,
        };
        match self.volume {
            _ if increment.is_sent => {}
            Some(volume) => volumes::receive(&fetcher, row, volume, &increment).await?,
            None => buckets::receive(&fetcher, row, increment.user_snapshot.is_some()).await?,
        }
        let request = match self.volume {
            Some(volume) => volume::request_snapshots(&context.volumes, &[volume.name().to_owned()]).await?,
            None => 0,
        };
        context.meta.receive(row, self.volume_epoch(), ReceiveStep::EndIncrement(EndIncrement { request })).await
    }

    fn volume_epoch(&self) -> u64 {
        self.volume.map_or(0, Volume::epoch)
    }
}
