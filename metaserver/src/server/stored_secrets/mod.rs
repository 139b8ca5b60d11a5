//! The leader's walks over all stored secrets: to seal them anew, and to find those that a thief may know.
//!
//! A secret is exposed if a key older than the last rotation has sealed it. When it is sealed anew, its fingerprint is recorded.
//! So it stays exposed for as long as it has the same value, however often it is stored again.

mod places;

use crypto::hash::hmac_sha256;
use crypto::seal::NONCE_LEN;
use crypto::sealing_key::SealingKeys;
use proto::export::ExportRow;
use proto::keys::{self, table};
use proto::operations::Body;
use proto::sealing::{
    ExposedSecret, ExposureView, LISTED_MAX, ResealSecrets, ResealedRow, SealingRow, SecretKind, tables_with_secrets,
};
use types::checksum::crc64;
use types::export::format_id;

use self::places::{SealedField, visit_secrets};
use super::context::{Context, ExposedCount};
use super::error::MetaServerError;
use crate::apply::txn::Txn;
use crate::store::{FrozenState, StoreFault};

/// A page ends at either limit.
const PAGE_ROWS: usize = 256;
const PAGE_BYTES: usize = 512 << 10;
const FINGERPRINT_LEN: usize = 16;

type StoredRow = (Vec<u8>, Vec<u8>);

/// The stored secrets under one generation of the sealing key.
pub(crate) struct StoredSecrets<'a> {
    context: &'a Context,
    keys: SealingKeys,
    generation: u64,
}

impl StoredSecrets<'_> {
    pub(crate) fn new<'a>(context: &'a Context, row: &SealingRow) -> Result<StoredSecrets<'a>, MetaServerError> {
        let keys = context.peers.sealing_keys(row).ok_or_else(|| {
            let text = format!("{} cannot open generation {} of the sealing key", context.name, row.generation);
            MetaServerError::new(proto::service::class::GIVE_UP, proto::service::code::OTHER, text)
        })?;
        Ok(StoredSecrets { context, keys, generation: row.generation })
    }

    /// Seals anew what an older key has sealed. Returns how many rows had such a secret.
    pub(crate) async fn reseal(&self) -> Result<usize, MetaServerError> {
        let mut row_count = 0;
        for table in tables_with_secrets(self.generation) {
            let mut pages = Pages::of(self.context, *table);
            while let Some(page) = pages.next().await? {
                let mut command = ResealSecrets { generation: self.generation, ..ResealSecrets::default() };
                for (key, stored) in page {
                    let value =
                        visit_secrets(&key, &stored, &mut |field| self.reseal_field(&field, &mut command.exposed));
                    command.rows.extend(value.map(|value| ResealedRow { value, replaces: crc64(&stored), key }));
                }
                if !command.rows.is_empty() {
                    row_count += command.rows.len();
                    self.context.propose_own(Body::ResealSecrets(command)).await?;
                }
            }
        }
        Ok(row_count)
    }

    fn reseal_field(&self, field: &SealedField<'_>, exposed: &mut Vec<Vec<u8>>) -> Option<Vec<u8>> {
        let (_, secret) = self.keys.open(field.context, field.sealed).filter(|(by, _)| *by != self.keys.seals_by())?;
        if self.generation > 0 && field.listed_as.is_some() {
            exposed.push(self.fingerprint(field, secret.expose()));
        }
        let mut nonce = [0; NONCE_LEN];
        self.context.platform.random().fill(&mut nonce);
        Some(self.keys.newest().seal(nonce, field.context, secret.expose()))
    }

    /// The secrets in use that are older than this generation.
    async fn exposure(&self) -> Result<ExposureView, MetaServerError> {
        let mut view = ExposureView { generation: self.generation, ..ExposureView::default() };
        for table in tables_with_secrets(self.generation) {
            let mut pages = Pages::of(self.context, *table);
            while let Some(page) = pages.next().await? {
                self.add_page(&page, &mut view).await?;
            }
        }
        let mut pages = Pages::of(self.context, table::EXPORT);
        while let Some(page) = pages.next().await? {
            let exports = page.iter().filter_map(|(_, value)| proto::decode::<ExportRow>(value).ok());
            for export in exports.filter(|export| export.sealing_generation < self.generation && !export.is_closing) {
                add(
                    &mut view,
                    ExposedSecret {
                        kind: SecretKind::Export.into(),
                        name: format_id(export.id),
                        owner: export.account,
                    },
                );
            }
        }
        Ok(view)
    }

    async fn add_page(&self, page: &[StoredRow], view: &mut ExposureView) -> Result<(), MetaServerError> {
        let mut resealed = Vec::new();
        let mut visit = |field: SealedField<'_>| {
            let (sealed_by, secret) = self.keys.open(field.context, field.sealed)?;
            let is_old = sealed_by != self.keys.seals_by();
            view.old_seal_count += u64::from(is_old);
            let mark =
                (!is_old).then(|| keys::exposed_secret(self.generation, &self.fingerprint(&field, secret.expose())));
            resealed.push((field.listed_as?, mark));
            None
        };
        for (key, value) in page {
            visit_secrets(key, value, &mut visit);
        }
        let look_up = move |txn: &Txn<'_>| {
            let mut exposed = Vec::new();
            for (secret, mark) in &resealed {
                if mark.as_ref().map_or(Ok(true), |mark| txn.get_bytes(mark).map(|row| row.is_some()))? {
                    exposed.push(secret.clone());
                }
            }
            Ok(exposed)
        };
        self.context.read_tables(look_up).await?.into_iter().for_each(|secret| add(view, secret));
        Ok(())
    }

    /// It is keyed, so that a copy of the metadata does not help to guess a weak secret.
    fn fingerprint(&self, field: &SealedField<'_>, opened: &[u8]) -> Vec<u8> {
        let secret = field.secret_part(opened);
        hmac_sha256(self.keys.newest().derive("exposed secrets").expose(), &[secret.expose()])[..FINGERPRINT_LEN]
            .to_vec()
    }
}

/// Finds the exposed secrets, and keeps their number for the health of the cluster.
pub(crate) async fn exposure(context: &Context) -> Result<ExposureView, MetaServerError> {
    let Some(row) = context.row::<SealingRow>(&keys::sealing())?.filter(|row| row.generation > 0) else {
        return Ok(ExposureView::default());
    };
    let term = context.replica.term();
    let view = StoredSecrets::new(context, &row)?.exposure().await?;
    context.exposed_secrets.set(Some(ExposedCount { term, generation: row.generation, count: view.count }));
    Ok(ExposureView { is_accepted: row.is_exposure_accepted, ..view })
}

fn add(view: &mut ExposureView, secret: ExposedSecret) {
    view.count += 1;
    if view.listed.len() < LISTED_MAX {
        view.listed.push(secret);
    }
}

/// Reads a table off the reactor, and leaves most of the leader's time to clients.
struct Pages<'a> {
    context: &'a Context,
    table: u8,
    from: Vec<u8>,
    /// When the last page was asked for.
    began: Option<platform::clock::Instant>,
}

impl Pages<'_> {
    fn of(context: &Context, table: u8) -> Pages<'_> {
        Pages { context, table, from: vec![table], began: None }
    }

    async fn next(&mut self) -> Result<Option<Vec<StoredRow>>, MetaServerError> {
        let platform = &self.context.platform;
        if let Some(began) = self.began {
            platform.clock().sleep(platform.clock().now().saturating_since(began) * 2).await;
        }
        self.began = Some(platform.clock().now());
        let table = self.table;
        let from = self.from.clone();
        let read = move |state: &dyn FrozenState| read_page(state, table, &from);
        let page = self.context.replica.store().read_page_in_background(platform, read).await?;
        let Some((last, _)) = page.last() else { return Ok(None) };
        self.from = keys::after(last);
        Ok(Some(page))
    }
}

fn read_page(state: &dyn FrozenState, table: u8, from: &[u8]) -> Result<Vec<StoredRow>, StoreFault> {
    let mut rows = Vec::new();
    let mut len_bytes = 0;
    state.scan(from, keys::after_prefix(&[table]).as_deref(), &mut |key, value| {
        rows.push((key.to_vec(), value.to_vec()));
        len_bytes += value.len();
        rows.len() < PAGE_ROWS && len_bytes < PAGE_BYTES
    })?;
    Ok(rows)
}
