//! The commands and queries about one remote.

use bytes::Bytes;
use client::meta::MetaClient;
use proto::ask;
use proto::operations::Body;
use proto::outcome::{Outcome, Progress};
use proto::question::{Page, Question};
use proto::remote::change::{ChangeRemote, MARKS_MAX, PackMarks, RemoteChange};
use proto::remote::query::RemoteView;
use proto::remote::questions::{self, AskRemote, RemoteQuestion};
use proto::remote::replication::{ChangeStream, StreamChange, StreamRow};
use proto::remote::rows::{ChainId, ChainRow, PackFate};
use proto::remote::tiering::{ChangeTier, TierChange, TierView};
use restic::id::Id;
use types::ids::{Partition, RemoteId};

use crate::error::{RemoteError, Result};
use crate::repository::blobs::MarkedPacks;

#[derive(Clone)]
pub(crate) struct RemoteMetadata {
    pub client: MetaClient,
    pub remote: RemoteId,
    /// The number of the lease under which commands are sent; 0 for an operator's commands.
    pub lease: u64,
}

impl RemoteMetadata {
    /// Sends a command about the remote. Fails with `Outdated` if another worker has the lease.
    pub async fn change(&self, change: RemoteChange) -> Result<Box<Outcome>> {
        let body = ChangeRemote { remote: self.remote.0, lease: self.lease, change: Some(change) };
        Ok(self.client.command(Partition(0), Body::ChangeRemote(Box::new(body))).await?)
    }

    /// Sends a command about a replication stream. Fails with `Outdated` if another worker has the lease, or if the
    /// stream's rules have changed.
    pub async fn change_stream(&self, stream: &StreamRow, change: StreamChange) -> Result<Box<Outcome>> {
        self.change(RemoteChange::Replicate(ChangeStream {
            bucket: stream.bucket,
            generation: stream.generation,
            change: Some(change),
        }))
        .await
    }

    /// Repeats a command that works by pages.
    pub async fn change_all_pages(&self, change: RemoteChange) -> Result<()> {
        while self.change(change.clone()).await?.read::<Progress>().has_more {}
        Ok(())
    }

    pub async fn ask<Q: Question<RemoteQuestion>>(&self, question: Q) -> Result<Q::Answer> {
        self.page(question, Bytes::new()).await
    }

    /// Fetches one page of the answer to a query. Fails with `SnapshotGone` if the dataset or its snapshot no longer
    /// exists.
    pub async fn page<Q: Question<RemoteQuestion>>(&self, question: Q, cursor: Bytes) -> Result<Q::Answer> {
        Ok(self.view(question.into(), cursor).await?.into())
    }

    async fn view(&self, question: RemoteQuestion, cursor: Bytes) -> Result<RemoteView> {
        let ask = AskRemote { remote: self.remote.0, cursor, question: Some(question) };
        let view = self.client.query(ask::Remote(Box::new(ask))).await?.unwrap_or_default();
        if view.is_gone { Err(RemoteError::SnapshotGone) } else { Ok(*view) }
    }

    /// The tiering state of the remote, and the time on the cluster clock.
    pub(crate) async fn tier(&self) -> Result<(TierView, u64)> {
        let view = self.ask(questions::Tier).await?;
        Ok((view.tier.ok_or(RemoteError::Outdated)?, view.clock_ms))
    }

    pub(crate) async fn change_tier(&self, change: TierChange) -> Result<Box<Outcome>> {
        self.change(RemoteChange::Tier(ChangeTier { change: Some(change) })).await
    }

    /// Fetches all pages of a query, and collects what `part` extracts from each.
    pub async fn all<Q: Question<RemoteQuestion, Answer: Page>, T>(
        &self,
        question: Q,
        part: fn(Q::Answer) -> Vec<T>,
    ) -> Result<Vec<T>> {
        let mut all = Vec::new();
        let mut next = Some(Bytes::new());
        while let Some(cursor) = next {
            let view = self.page(question.clone(), cursor).await?;
            next = view.next_cursor();
            all.append(&mut part(view));
        }
        Ok(all)
    }

    pub async fn all_chains(&self) -> Result<Vec<ChainRow>> {
        self.all(questions::AllChains, |view| view.chains).await
    }

    pub async fn chain(&self, id: ChainId) -> Result<Option<ChainRow>> {
        Ok(self.ask(questions::Chain(id)).await?.chains.pop())
    }

    /// Lets go of all internal snapshots, so that the next backup reads everything. Returns whether there were any.
    pub async fn drop_all_snapshots(&self) -> Result<bool> {
        let mut all = self.all_chains().await?;
        all.retain(|chain| chain.base != 0 || chain.pending.is_some());
        for chain in &all {
            self.change(RemoteChange::DropSnapshots(chain.id)).await?;
        }
        Ok(!all.is_empty())
    }

    pub async fn marked_packs(&self) -> Result<MarkedPacks> {
        let mut marked = MarkedPacks::default();
        for mark in self.all(questions::Marks, |view| view.marks).await? {
            let packs = if mark.fate() == PackFate::Deleting { &mut marked.deleting } else { &mut marked.damaged };
            packs.extend(Id::from_bytes(&mark.pack));
        }
        Ok(marked)
    }

    /// `change` is `Mark` or `Unmark`.
    pub async fn change_marks(
        &self,
        change: fn(PackMarks) -> RemoteChange,
        packs: &[Id],
        fate: PackFate,
    ) -> Result<()> {
        for some in packs.chunks(MARKS_MAX) {
            self.change(change(PackMarks::of(&Vec::from_iter(some.iter().map(|pack| pack.0)), fate))).await?;
        }
        Ok(())
    }
}
