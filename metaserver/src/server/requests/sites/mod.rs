//! The leader's answers to the workers and operators of a site. What reads more than a row does so off the reactor.

mod coverage;
pub(super) mod datasets;
mod kept_answers;
mod keys;
mod reports;
mod rows;

use std::cell::RefCell;
use std::rc::Rc;

use proto::keys as metadata;
use proto::question::Question;
use proto::service::{class, code};
use proto::site::query::{HistoryUse, SiteHealth, SiteView};
use proto::site::questions::{self, AskSite, FoundSite, KeysAdded, SiteQuestion, WorkerReports, WrappedKey};
use proto::site::questions::{DeletedKeyNames, FoundCoverage, FoundHistoryUse};
use proto::site::rows::Coverage;
use proto::site::rows::SiteRow;
use types::ids::DatasetId;

use self::kept_answers::KeptAnswers;
use self::keys::MirroredKeys;
use self::reports::ReportTable;
use super::volumes::VolumeWatch;
use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::keyring::Keyring;
use crate::store::FrozenState;

pub(super) struct SiteQueries {
    context: Rc<Context>,
    volume_watch: Rc<VolumeWatch>,
    keys: MirroredKeys,
    reports: RefCell<ReportTable>,
    coverage: KeptAnswers<(), Coverage>,
    /// See [`coverage::held_beside_blobs`].
    held_beside_blobs: KeptAnswers<String, u64>,
}

impl SiteQueries {
    pub(super) fn new(context: &Rc<Context>, volume_watch: &Rc<VolumeWatch>, keyring: Keyring) -> SiteQueries {
        let keys = MirroredKeys::new(context, keyring);
        let volume_watch = Rc::clone(volume_watch);
        SiteQueries {
            context: Rc::clone(context),
            volume_watch,
            keys,
            reports: RefCell::default(),
            coverage: KeptAnswers::default(),
            held_beside_blobs: KeptAnswers::default(),
        }
    }

    pub(super) async fn answer(&self, ask: AskSite) -> Result<SiteView, MetaServerError> {
        let Some(question) = ask.question else {
            return Err(MetaServerError::new(class::GIVE_UP, code::BAD_REQUEST, "query is unknown to this version"));
        };
        let context = &self.context;
        let time = self.context.leader_time().await?;
        let now = context.platform.clock().now();
        let clock_ms = time.clock_ms;
        let mut view = match question {
            SiteQuestion::Site(_) => questions::Site::view(FoundSite { site: self.site()? }),
            SiteQuestion::Reports(ask) => questions::Reports::view(WorkerReports {
                site: self.site()?,
                ..self.reports.borrow_mut().answer(time, now, ask)
            }),
            SiteQuestion::Datasets(ask) => {
                let owners = self.volume_watch.owners(now);
                self.read(move |state| {
                    datasets::page(state, DatasetId(ask.after), &owners).map(questions::Datasets::view)
                })
                .await?
            }
            SiteQuestion::Dataset(named) => {
                let owners = self.volume_watch.owners(now);
                self.read(move |state| datasets::one(state, named.dataset(), &owners).map(questions::Dataset::view))
                    .await?
            }
            SiteQuestion::Rows(ask) => {
                self.read(move |state| rows::page(state, &ask, clock_ms).map(questions::Rows::view)).await?
            }
            SiteQuestion::Maps(ask) => {
                self.read(move |state| rows::maps(state, &ask).map(questions::Maps::view)).await?
            }
            SiteQuestion::Blobs(ask) => {
                self.read(move |state| rows::present_blobs(state, &ask).map(questions::Blobs::view)).await?
            }
            SiteQuestion::Diverged(ask) => {
                self.read(move |state| rows::diverged(state, &ask).map(questions::Diverged::view)).await?
            }
            SiteQuestion::Protection(_) => {
                questions::Protection::view(FoundCoverage { coverage: Some(self.coverage().await?) })
            }
            SiteQuestion::History(named) => {
                questions::History::view(FoundHistoryUse { history_use: self.history_use(named.dataset()).await? })
            }
            SiteQuestion::DeletedKeys(_) => {
                let deleted_keys = context.read_tables(keys::deleted_names).await?;
                questions::DeletedKeys::view(DeletedKeyNames { deleted_keys })
            }
            SiteQuestion::ExportKeys(_) => questions::ExportKeys::view(self.keys.export().await?),
            SiteQuestion::AddKeys(import) => {
                self.keys.import(&import).await.map(|()| questions::AddKeys::view(KeysAdded {}))?
            }
            SiteQuestion::WrapVolumeKey(key) => {
                questions::WrapVolumeKey::view(WrappedKey { encryption: Some(self.keys.wrap_volume_key(key)?) })
            }
        };
        view.clock_ms = clock_ms;
        view.term = time.term;
        Ok(view)
    }

    /// `None` if the cluster has never been paired.
    pub(super) async fn health(&self) -> Result<Option<SiteHealth>, MetaServerError> {
        let term = self.context.replica.term();
        let now = self.context.platform.clock().now();
        let site = self.site()?.filter(|_| self.context.cluster().is_ok_and(|cluster| cluster.has_datasets));
        let Some(site) = site else { return Ok(None) };
        let health = self.reports.borrow_mut().health(term, now, site);
        Ok(Some(SiteHealth { coverage: self.coverage().await?, ..health }))
    }

    async fn coverage(&self) -> Result<Coverage, MetaServerError> {
        self.coverage.get(&self.context, (), coverage::of_site).await
    }

    async fn history_use(&self, dataset: DatasetId) -> Result<Option<HistoryUse>, MetaServerError> {
        let Context { platform, replica, .. } = &*self.context;
        let of_buckets = move |state: &dyn FrozenState| Ok(coverage::history_use(state, dataset));
        let Some(used) = replica.store().read_page(platform, of_buckets).await?? else { return Ok(None) };
        let account = used.account.clone();
        let read = move |state: &dyn FrozenState| coverage::held_beside_blobs(state, &account);
        let more = self.held_beside_blobs.get(&self.context, used.account.clone(), read).await?;
        Ok(Some(HistoryUse { held_bytes: used.held_bytes.saturating_add(more), ..used }))
    }

    fn site(&self) -> Result<Option<SiteRow>, MetaServerError> {
        Ok(Txn::new(self.context.replica.store()).get(&metadata::site())?)
    }

    async fn read(
        &self,
        read: impl FnOnce(&dyn FrozenState) -> tree::rows::Result<SiteView> + Send + 'static,
    ) -> Result<SiteView, MetaServerError> {
        let context = &self.context;
        Ok(context.replica.store().read_page(&context.platform, move |state| Ok(read(state))).await??)
    }
}
