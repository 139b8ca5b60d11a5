//! Linearizable queries: a read barrier, then a read of the state.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use platform::injected::InjectedBug;
use platform::work::Work;
use proto::account::Generations;
use proto::ask::{self, BucketView, TreeAnswer, TypedQuery, View};
use proto::export::PathProtocol;
use proto::keys::{self, table};
use proto::level;
use proto::nfs::{AskNfsClients, NfsCaller, NfsClientRow};
use proto::operations::{Ask, Query};
use proto::query::health::AskHealth;
use proto::query::{AskAccessKey, AskObject, AskObjects, ListedAccessKey};
use proto::rows::ClusterRow;
use proto::rows::{AccessKeyRow, TrashRow};
use proto::service::{class, code};
use proto::tenant::{Allowance, ReportDemand};
use proto::tree::delegation::AskDelegation;
use proto::tree::errno::Errno;
use proto::tree::mounts::{LockInfo, MountsView};
use proto::tree::paths::AskPath;
use proto::tree::query::{AskTree, Question, TreeView};
use types::ids::{BucketId, SessionId};

use super::allowances::{Demands, REPORT_KEPT};
use super::checks::{Check, Checks};
use super::drained::unless_backup_lacks_drain;
use super::events::EventLeases;
use super::exports::ExportQueries;
use super::health::{self, HealthReports};
use super::kms::Kms;
use super::remotes;
use super::removal::safety;
use super::removal_count::RemovalCount;
use super::sites::SiteQueries;
use super::status::{disk_entries, status};
use super::trash::list_trash;
use super::trees::TreeRead;
use super::uploads::unfinished_uploads;
use super::volumes::{VolumeWatch, numbered, with_snapshot};
use super::{aliases, as_of, bucket_snapshots, lookups, trees, usage};
use crate::apply::losses;
use crate::apply::operator_settings;
use crate::apply::sessions::{self, SessionState};
use crate::apply::trees::exists as is_tree;
use crate::apply::txn::{Row, Txn};
use crate::apply::usage::quota_of;
use crate::apply::{accounts, imports, ledger, nfs_clients, settings, snapshots, volumes};
use crate::server::context::{REVOCATION_ROUNDS_MAX, files_keep_changing};
use crate::server::error::MetaServerError;
use crate::server::keyring::Keyring;
use crate::server::parts::Parts;
use crate::server::scan::damaged_chunks;
use crate::server::stored_secrets;
use crate::store::{FrozenState, StoreFault};

pub(crate) struct Queries {
    parts: Rc<Parts>,
    volume_watch: Rc<VolumeWatch>,
    kms: Rc<Kms>,
    pub removal_count: Rc<RemovalCount>,
    checks: Checks,
    event_leases: EventLeases,
    exports: ExportQueries,
    sites: SiteQueries,
    health: RefCell<HealthReports>,
    demands: RefCell<Demands>,
}

impl Queries {
    pub(super) fn new(
        parts: &Rc<Parts>,
        volume_watch: &Rc<VolumeWatch>,
        kms: &Rc<Kms>,
        removal_count: &Rc<RemovalCount>,
        keyring: Keyring,
    ) -> Queries {
        Queries {
            parts: Rc::clone(parts),
            volume_watch: Rc::clone(volume_watch),
            kms: Rc::clone(kms),
            removal_count: Rc::clone(removal_count),
            checks: Checks::default(),
            event_leases: EventLeases::default(),
            exports: ExportQueries::default(),
            sites: SiteQueries::new(&parts.context, volume_watch, keyring),
            health: RefCell::default(),
            demands: RefCell::default(),
        }
    }

    pub(crate) async fn query(&self, query: Query) -> Result<View, MetaServerError> {
        let context = &self.parts.context;
        if self.needs_barrier(&query)? {
            context.replica.read_barrier().await?;
        }
        context.platform.charge(Work::Lookup, 1);
        let is_leader_busy = query.is_lookup() && context.shared_replica.is_leader_busy(context.platform.clock().now());
        let txn = Txn::new(context.replica.store());
        let mut view = match lookups::refusal(&txn, &query)? {
            Some(view) => view,
            None => self.dispatch(&txn, query).await?,
        };
        view.is_leader_busy = is_leader_busy;
        Ok(view)
    }

    /// The admin ports that the answer to a heartbeat names. The nodes tell them in their health reports. A new leader that has not
    /// heard all of them names none at first, so that hosts and commands keep the list that they have.
    pub(super) fn admin_addresses(&self) -> Result<Vec<String>, MetaServerError> {
        const ALL_HAVE_REPORTED: Duration = Duration::from_secs(10);
        let context = &self.parts.context;
        let table = context.disk_table()?;
        let now = context.platform.clock().now();
        let is_new = context.liveness_of_term().leading_since().is_none_or(|since| now < since + ALL_HAVE_REPORTED);
        if is_new && self.health.borrow().servers().count() < table.nodes.len() {
            return Ok(Vec::new());
        }
        Ok(super::contacts::admin_addresses(self.health.borrow().servers(), &table))
    }

    /// The health of the cluster, with that of its second site and its remotes.
    async fn health_of_all(&self, ask: &AskHealth) -> Result<ask::ClusterView, MetaServerError> {
        let mut view = health::answer(&self.health, &self.parts, ask).await?;
        let site = self.sites.health().await?;
        let has_taken_over = site.as_ref().is_some_and(|site| site.coverage.has_taken_over);
        let lacking_targets = self.event_leases.lacking_targets(&self.parts.context, has_taken_over).await?;
        view.health.get_or_insert_default().lacking_targets = lacking_targets;
        view.health.get_or_insert_default().site = site;
        view.health.get_or_insert_default().remotes = remotes::health(&self.parts.context).await?;
        Ok(view)
    }

    fn needs_barrier(&self, query: &Query) -> Result<bool, StoreFault> {
        let context = &self.parts.context;
        let Some(ask) = query.ask.as_ref().filter(|_| context.replica.has_read()) else { return Ok(true) };
        Ok(match ask {
            // Reports and acknowledgements read no state.
            Ask::Report(_) => false,
            Ask::Tree(ask) => match ask.question {
                Some(Question::AcknowledgeRecalls(_) | Question::AcknowledgeRevocations(_)) => false,
                Some(Question::RenewLease(_)) => !context.platform.injected(InjectedBug::LeaseWithoutBarrier),
                _ => true,
            },
            // The reads of S3 requests. The terms in a query say only that this replica led when the query began, which
            // is too early for the leases of a tree.
            Ask::Object(_)
            | Ask::Objects(_)
            | Ask::Keys(_)
            | Ask::Versions(_)
            | Ask::Uploads(_)
            | Ask::Parts(_)
            | Ask::Blob(_)
            | Ask::Chunks(_)
            | Ask::WrapKey(_)
            | Ask::UnwrapKey(_)
                if context.replica.is_confirmed_by(&query.follower_terms) =>
            {
                let txn = Txn::new(context.replica.store());
                lookups::bucket_of(ask).map_or(Ok(false), |bucket| is_tree(&txn, bucket))?
            }
            _ => true,
        })
    }

    /// Returns the cluster's row with the feature level capped at what the mount knows. A mount would refuse a higher
    /// level, although only servers store the formats that it brings.
    pub(crate) async fn cluster_for_mount(&self, query: Query) -> Result<View, MetaServerError> {
        let known = query.known_level.max(level::OF_FIRST_MOUNTS);
        let context = &self.parts.context;
        if known < level::COMPRESSION
            && context.space.programs.borrow().is_older_starting(context.platform.clock().now())
        {
            super::space::refuse_older_program(context)?;
        }
        let row = ask::Cluster::answer(self.query(query).await?);
        Ok(ask::Cluster::view(row.map(|row| ClusterRow { feature_level: row.feature_level.min(known), ..row })))
    }

    async fn dispatch(&self, txn: &Txn<'_>, query: Query) -> Result<View, MetaServerError> {
        let Parts { context, scheduler, inventory, backups, .. } = &*self.parts;
        let Query { ask: Some(ask), generations, .. } = query else {
            return Err(MetaServerError::new(class::GIVE_UP, code::BAD_REQUEST, "query is unknown to this version"));
        };
        Ok(match ask {
            Ask::Bucket(ask) => ask::Bucket::view(bucket(txn, &ask.name)?),
            Ask::Buckets(_) => ask::Buckets::view(context.read_tables(|txn| txn.table(table::BUCKET)).await?),
            Ask::Object(AskObject { bucket, .. })
            | Ask::Objects(AskObjects { bucket, .. })
            | Ask::Path(AskPath { bucket, .. })
                if is_tree(txn, BucketId(bucket))? =>
            {
                Box::pin(
                    self.look_up_in_tree(BucketId(bucket), Query { ask: Some(ask), generations, ..Query::default() }),
                )
                .await?
            }
            Ask::Path(_) => View::of_missing_bucket(),
            Ask::Object(AskObject { unwrap_for_origin: Some(origin), ref key, .. }) => {
                let key = key.clone();
                let mut view = self.look_up(ask, generations).await?;
                view.add_data_key(|object| self.kms.keys().data_key_of(origin, &key, object));
                view
            }
            Ask::Object(_)
            | Ask::Objects(_)
            | Ask::Keys(_)
            | Ask::Versions(_)
            | Ask::Uploads(_)
            | Ask::Parts(_)
            | Ask::Blob(_)
            | Ask::Chunks(_) => self.look_up(ask, generations).await?,
            Ask::UnfinishedUploads(_) => ask::UnfinishedUploads::view(Box::pin(unfinished_uploads(context)).await?),
            Ask::Usage(_) => ask::Usage::view(Box::pin(usage::all(context)).await?),
            Ask::Events(ask) => ask::Events::view(self.event_leases.answer(context, ask).await?),
            Ask::Transitions(_) => ask::Transitions::view(self.parts.transitions.take()),
            Ask::CheckObjects(ask) => ask::CheckObjects::view(self.checks.poll(context, Check::Objects, ask.id)?),
            Ask::DamagedChunks(ask) => {
                ask::DamagedChunks::view(Box::pin(damaged_chunks::page(context, ask.after)).await?)
            }
            Ask::LossUsers(ask) => {
                let users = context.read_tables(move |txn| losses::users(txn, &ask.losses)).await?;
                ask::LossUsers::view(Some(Box::new(users)))
            }
            Ask::DamagedNames(ask) => {
                let id = ask.id;
                ask::DamagedNames::view(self.checks.poll(context, Check::DamagedNames(ask), id)?)
            }
            Ask::AccessKey(AskAccessKey { access_key }) => {
                let row = txn.get(&keys::access_key(&access_key))?;
                ask::AccessKey::view(Vec::from_iter(row.map(|row| ListedAccessKey { access_key, row })))
            }
            Ask::AccessKeys(_) => ask::AccessKeys::view(context.read_tables(access_keys).await?),
            Ask::OperatorSettings(ask) => ask::OperatorSettings::view(operator_settings::all(txn, ask.kind())?),
            Ask::SealingKey(_) => ask::SealingKey::view(txn.get(&keys::sealing())?),
            Ask::Exposure(_) => ask::Exposure::view(Some(Box::pin(stored_secrets::exposure(context)).await?)),
            Ask::RevokedHosts(_) => ask::RevokedHosts::view(txn.get(&keys::revoked_hosts())?),
            Ask::Account(ask) => ask::Account::view(Some(accounts::page(txn, &ask)?)),
            Ask::IamKey(ask) => ask::IamKey::view(txn.get(&keys::iam_key(&ask.access_key))?),
            Ask::RevokedSession(ask) => {
                ask::RevokedSession::view(txn.get_bytes(&keys::revoked_session(ask.expires_ms, ask.nonce))?.is_some())
            }
            Ask::Disks(_) => ask::Disks::view(disk_entries(context, inventory)?),
            Ask::Cluster(_) => ask::Cluster::view(txn.get(&keys::cluster())?),
            Ask::Status(_) => ask::Status::view(Some(Box::pin(status(&self.parts, Duration::ZERO)).await?)),
            Ask::Health(ask) => ask::Health::view(Box::pin(self.health_of_all(&ask)).await?),
            Ask::Site(ask) => ask::Site::view(Some(Box::new(Box::pin(self.sites.answer(*ask)).await?))),
            Ask::Remote(ask) => {
                ask::Remote::view(Some(Box::new(Box::pin(remotes::answer(context, backups, *ask)).await?)))
            }
            Ask::Report(report) => ask::Report::view(Some(self.health.borrow_mut().receive(context, *report))),
            Ask::Safety(ask) => {
                let judged = Box::pin(safety(context, inventory, &self.removal_count, ask.clone())).await?;
                ask::Safety::view(Some(Box::pin(unless_backup_lacks_drain(context, backups, &ask, judged)).await?))
            }
            Ask::Reclaim(ask) => ask::Reclaim::view(Some(Box::pin(super::space::reclaim(&self.parts, ask)).await?)),
            Ask::MayCompact(ask) => ask::MayCompact::view(scheduler.admit_volume_compaction(ask)?),
            Ask::Plan(_) => ask::Plan::view(Some(Box::pin(scheduler.plan()).await?)),
            Ask::Trash(_) => ask::Trash::view(Box::pin(list_trash(context)).await?),
            Ask::HasTombstones(ask) => ask::HasTombstones::view(imports::has_tombstones(txn, ask.bucket())?),
            Ask::TrashedSettings(ask) => {
                let row: Option<TrashRow> = txn.get(&keys::trash(keys::partition_of(ask.bucket), ask.bucket()))?;
                let settings = row.map(|row| settings::all(txn, &row.bucket)).transpose()?;
                ask::TrashedSettings::view(settings.unwrap_or_default())
            }
            Ask::BucketSnapshots(ask) => {
                let now_ms = context.platform.clock().unix_ms();
                let list = move |state: &dyn FrozenState| Ok(bucket_snapshots::list(state, ask.bucket(), now_ms));
                let list = Box::pin(context.replica.store().read_page(&context.platform, list)).await??;
                ask::BucketSnapshots::view(Some(Box::new(list)))
            }
            Ask::Diff(ask) => {
                let now_ms = context.platform.clock().unix_ms();
                let page = move |state: &dyn FrozenState| Ok(bucket_snapshots::diff(state, &ask, now_ms));
                let page = Box::pin(context.replica.store().read_page(&context.platform, page)).await??;
                ask::Diff::view(Some(Box::new(page)))
            }
            Ask::Clones(_) => ask::Clones::view(context.read_tables(|txn| txn.table(table::CLONE)).await?),
            Ask::TrashedVolumes(_) => {
                ask::TrashedVolumes::view(context.read_tables(|txn| txn.table(table::TRASHED_VOLUME)).await?)
            }
            Ask::KmsKeys(_) => ask::KmsKeys::view(self.kms.list().await?),
            Ask::WrapKey(ask) => ask::WrapKey::view(Some(Box::new(Box::pin(self.kms.wrap(&ask)).await?))),
            Ask::UnwrapKey(ask) => ask::UnwrapKey::view(Some(Box::new(self.kms.keys().unwrap(&ask)?))),
            Ask::Volumes(ask) => ask::Volumes::view(context.read_tables(move |txn| volumes::list(txn, &ask)).await?),
            Ask::Volume(ask) => {
                ask::Volume::view(volumes::view(txn, Vec::from_iter(txn.get(&keys::volume(&ask.name))?))?)
            }
            Ask::WatchVolume(ask) => {
                let rows = Box::pin(self.volume_watch.wait(context, &ask)).await?;
                ask::WatchVolume::view(self.exports.with_paths(context, rows))
            }
            Ask::VolumeChunks(ask) => ask::VolumeChunks::view(
                context.read_tables(move |txn| volumes::chunks_after(txn, ask.volume(), ask.after)).await?,
            ),
            Ask::Snapshots(ask) => ask::Snapshots::view(
                context.read_tables(move |txn| snapshots::page_after(txn, ask.volume(), ask.after)).await?,
            ),
            Ask::Exports(ask) => ask::Exports::view(Box::pin(self.exports.list(context, ask)).await?),
            Ask::ExportConnections(report) => {
                ask::ExportConnections::view(Box::pin(self.exports.receive(context, report)).await?)
            }
            Ask::ColdNodes(_) => ask::ColdNodes::view(Box::pin(health::cold_nodes(&self.health, context)).await),
            Ask::NvmePorts(_) => ask::NvmePorts::view(Box::pin(self.exports.ports(context, PathProtocol::Nvme)).await),
            Ask::IscsiPorts(_) => {
                ask::IscsiPorts::view(Box::pin(self.exports.ports(context, PathProtocol::Iscsi)).await)
            }
            Ask::Reservations(ask) => ask::Reservations::view(txn.get(&keys::reservations(ask.volume()))?),
            Ask::NfsClients(ask) => ask::NfsClients::view(Box::pin(self.nfs_clients(ask)).await?),
            Ask::NfsClientOf(owner) => ask::NfsClientOf::view(Vec::from_iter(nfs_clients::of_owner(txn, &owner)?)),
            Ask::Allowances(report) => ask::Allowances::view(self.allowances(txn, report)?),
            Ask::IsInForce(ask) => {
                let now = context.platform.clock().now();
                let is_new_leader = now < context.replica.elected_at() + REPORT_KEPT;
                ask::IsInForce::view(
                    !is_new_leader && self.demands.borrow().all_agree(&ask.account, ask.is_suspended, now),
                )
            }
            Ask::Ledger(ask) => ask::Ledger::view(Some(context.read_tables(move |txn| ledger::page(txn, &ask)).await?)),
            Ask::AliasedVolume(ask) => {
                ask::AliasedVolume::view(context.read_tables(move |txn| aliases::find(txn, &ask)).await?)
            }
            Ask::NumberedVolume(ask) => ask::NumberedVolume::view(numbered(txn, ask.volume())?),
            Ask::SnapshotsNamed(ask) => ask::SnapshotsNamed::view(Box::pin(with_snapshot(context, ask.name)).await?),
            Ask::CountExports(_) => ask::CountExports::view(Some(Box::pin(self.exports.count(context)).await?)),
            Ask::Tree(ask) => Box::pin(self.answer_mount(ask, generations)).await?,
        })
    }

    async fn nfs_clients(&self, AskNfsClients { ids, renews }: AskNfsClients) -> Result<Vec<NfsClientRow>, StoreFault> {
        let context = &self.parts.context;
        let rows: Vec<NfsClientRow> = context
            .read_tables(move |txn| ids.iter().filter_map(|id| txn.get(&keys::nfs::client(*id)).transpose()).collect())
            .await?;
        for row in rows.iter().filter(|_| renews) {
            context.liveness.borrow_mut().record_session(row.holder, context.platform.clock().now());
        }
        Ok(rows)
    }

    fn allowances(&self, txn: &Txn<'_>, report: ReportDemand) -> Result<Vec<Allowance>, StoreFault> {
        let now = self.parts.context.platform.clock().now();
        let allowances = report.accounts.into_iter().map(|demand| {
            let quota = quota_of(txn, &demand.account)?;
            Ok(self.demands.borrow_mut().answer(report.reporter, demand, quota, now))
        });
        allowances.collect()
    }

    /// Answers a query about a flat bucket, a blob or chunks.
    async fn look_up(&self, ask: Ask, generations: Option<Generations>) -> Result<View, MetaServerError> {
        let context = &self.parts.context;
        let mirrored = self.if_paired(lookups::bucket_of(&ask));
        let injected = context.platform.injected_bugs();
        let query = Arc::new(Query { ask: Some(ask), generations, ..Query::default() });
        let asked = Arc::clone(&query);
        let answer = move |state: &dyn FrozenState| {
            as_of::read(state, mirrored, |state| lookups::answer(state, &asked, injected))
        };
        let found = context.replica.store().look_up(&context.platform, answer).await?;
        // The checks run on the reactor, where their rows are cached; another thread would have to ask RocksDB.
        // Checking before and after the lookup is enough, because generations only rise and a bucket that has lost rows
        // never returns.
        if let Some(refusal) = lookups::refusal(&Txn::new(context.replica.store()), &query)? {
            drop(found);
            // A replica that has dropped its state meanwhile must not say that the bucket is gone.
            Box::pin(context.replica.read_barrier()).await?;
            return Ok(refusal);
        }
        found.ok_or_else(as_of::lacks_first_copy)
    }

    /// Returns `bucket` only if the cluster has been paired with a second site, so that the bucket may be a standby's
    /// copy.
    fn if_paired(&self, bucket: Option<BucketId>) -> Option<BucketId> {
        bucket.filter(|_| self.parts.context.cluster().is_ok_and(|cluster| cluster.has_datasets))
    }

    async fn answer_mount(
        &self,
        mut ask: Box<AskTree>,
        generations: Option<Generations>,
    ) -> Result<View, MetaServerError> {
        let context = &self.parts.context;
        let bucket = ask.bucket();
        let leases = &context.tree_leases;
        let view = match ask.question {
            Some(Question::Check(check)) => {
                TreeView { check: self.checks.poll(context, Check::Tree(bucket), check.id)?, ..TreeView::default() }
            }
            Some(Question::RenewLease(_)) if context.level() < proto::level::READ_LEASES => {
                TreeView::failed(Errno::Unsupported)
            }
            Some(Question::RenewLease(renew)) => {
                TreeView { renewal: Some(leases.renew(bucket, renew).await?), ..TreeView::default() }
            }
            Some(Question::AcknowledgeRecalls(ack)) => {
                leases.acknowledge(bucket, ack);
                TreeView::default()
            }
            Some(Question::EndLease(end)) => {
                leases.end(bucket, end.lease);
                TreeView::default()
            }
            Some(Question::Delegation(wanted)) => self.delegate(bucket, wanted)?,
            Some(Question::AcknowledgeRevocations(ack)) => {
                leases.acknowledge_revocations(bucket, ack);
                TreeView::default()
            }
            Some(Question::RevokeAll(_)) => TreeView::of_mounts(MountsView {
                mounts: leases.flush_mounts(bucket, ask.session).await?,
                ..MountsView::default()
            }),
            _ if !self.is_current(ask.caller.nfs)? => TreeView::failed(Errno::Stale),
            Some(Question::AwaitLock(wanted)) => match context.lock_queues.wait(bucket, wanted).await {
                true => TreeView::default(),
                false => TreeView::failed(Errno::WouldBlock),
            },
            Some(Question::LockRecalls(asked)) => self.lock_recalls(bucket, SessionId(asked.session)).await?,
            Some(Question::Locks(page)) => TreeView::of_mounts(self.locks(bucket, page.after_inode)?),
            // A standby's readers see a snapshot, which has no mounts, so this is answered from the live rows.
            Some(ref question @ Question::Mounts(_)) => {
                context.read_tree(bucket, |tree| tree::operations::answer(tree, &ask.caller, question))?
            }
            _ => {
                ask.takes_remote_spans |= context.platform.injected(InjectedBug::RemoteSpansUnasked);
                let _permit = match ask.question {
                    Some(Question::TestLock(wanted)) => context.lock_queues.recalls.make_way_for(bucket, wanted).await,
                    _ => None,
                };
                return self
                    .look_up_in_tree(bucket, Query { ask: Some(Ask::Tree(ask)), generations, ..Query::default() })
                    .await;
            }
        };
        Ok(ask::Tree::view(TreeAnswer { tree: Some(Box::new(view)), chunks: Vec::new() }))
    }

    fn is_current(&self, caller: Option<NfsCaller>) -> Result<bool, StoreFault> {
        let context = &self.parts.context;
        Ok(context.platform.injected(InjectedBug::NfsGenerationUnchecked)
            || nfs_clients::is_current(&Txn::new(context.replica.store()), caller)?)
    }

    async fn lock_recalls(&self, bucket: BucketId, session: SessionId) -> Result<TreeView, StoreFault> {
        let context = &self.parts.context;
        let recalled_inodes = context.lock_queues.recalls.fetch(bucket, session).await;
        Ok(match sessions::state(&Txn::new(context.replica.store()), session)? {
            SessionState::Live => TreeView { recalled_inodes, ..TreeView::default() },
            SessionState::Ended | SessionState::NotRegistered => TreeView::failed(Errno::NoLocks),
        })
    }

    /// A page of the locks that are held, with those that are waited for.
    fn locks(&self, bucket: BucketId, after_inode: u64) -> tree::rows::Result<MountsView> {
        let context = &self.parts.context;
        context.read_tree(bucket, |tree| {
            let mut page = tree::locks::page(tree, after_inode)?;
            let inodes = after_inode.saturating_add(1)..=page.next_after_inode.unwrap_or(u64::MAX);
            for (inode, wanted) in context.lock_queues.wanted(bucket, inodes) {
                let described = tree::locks::describe(tree, inode, wanted)?.into_iter();
                page.locks.extend(described.map(|lock| LockInfo { is_waiting: true, ..lock }));
            }
            page.locks.sort_by_key(|lock| lock.inode);
            Ok(page)
        })
    }

    fn delegate(&self, bucket: BucketId, wanted: AskDelegation) -> Result<TreeView, MetaServerError> {
        let context = &self.parts.context;
        if context.level() < proto::level::WRITE_BACK {
            return Ok(TreeView::failed(Errno::Unsupported));
        }
        let has_room = self.parts.has_room_for(bucket)?;
        let delegation = match context.read_tree(bucket, |tree| tree::queued::delegation(tree, wanted.unit)) {
            Err(tree::rows::TreeError::Errno(errno)) => return Ok(TreeView::failed(errno)),
            allowed => allowed?.filter(|_| has_room && context.tree_leases.delegate(bucket, wanted)),
        };
        Ok(if delegation.is_some() {
            TreeView { delegation, ..TreeView::default() }
        } else {
            TreeView::failed(Errno::WouldBlock)
        })
    }

    /// Reads until the answer depends on no unit in which another mount may have queued changes.
    async fn look_up_in_tree(&self, bucket: BucketId, query: Query) -> Result<View, MetaServerError> {
        let context = &self.parts.context;
        let query = Arc::new(query);
        let leases = &context.tree_leases;
        let (session, facts) = if let Some(Ask::Tree(ask)) = &query.ask { (ask.session, ask.facts) } else { (0, None) };
        for _ in 0..REVOCATION_ROUNDS_MAX {
            let start = leases.start_read(bucket);
            let cached = facts.map(|facts| leases.begin_read(bucket, facts.lease));
            let query = Arc::clone(&query);
            let now_ms = context.platform.clock().unix_ms();
            let mirrored = self.if_paired(Some(bucket));
            let answer = move |state: &dyn FrozenState| {
                as_of::read(state, mirrored, |state| Ok(trees::answer(state, &query, now_ms)))
            };
            let found = context.replica.store().look_up(&context.platform, answer).await?;
            let TreeRead { mut view, units } = found.ok_or_else(as_of::lacks_first_copy)??;
            if context.platform.injected(InjectedBug::ReadPassesDelegation)
                || leases.confirm_read(bucket, session, &units, start).await?
            {
                if let Some((read, tree)) = cached.zip(view.tree_mut()) {
                    read.grant(&mut tree.facts);
                }
                return Ok(view);
            }
        }
        Err(files_keep_changing())
    }
}

fn bucket(txn: &Txn<'_>, name: &str) -> Result<BucketView, StoreFault> {
    let Some(row) = txn.get(&keys::bucket(name))? else { return Ok(BucketView::default()) };
    let is_site_own = crate::apply::sites::datasets::is_site_own(txn, &row)?;
    Ok(BucketView { settings: settings::all(txn, &row)?, bucket: Some(row), is_site_own })
}

fn access_keys(txn: &Txn<'_>) -> Result<Vec<ListedAccessKey>, StoreFault> {
    let mut found = Vec::new();
    for (key, value) in txn.scan_prefix(&[table::ACCESS_KEY], usize::MAX)? {
        let access_key = String::from_utf8_lossy(&key[1..]).into_owned();
        found.push(ListedAccessKey { access_key, row: AccessKeyRow::from_bytes(&value)? });
    }
    Ok(found)
}
