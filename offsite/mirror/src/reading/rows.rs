//! Rows between the form in which the leader has them and the form in which they travel.
//!
//! On the link the secrets of access keys are open, and the name of each blob of this cluster has a check that only this cluster
//! can compute. A peer can therefore neither read nor name a blob that it was not sent.

use crypto::hash::{base64_decode, base64_encode, hmac_sha256};
use proto::blob_name::BlobRange;
use proto::keys::{partition_of, table};
use proto::rows::{AccessKeyRow, ObjectRow, UploadRow};
use proto::site::content::{RowChange, RowPage};
use proto::site::query::AskRows;
use proto::site::questions;
use proto::site::rows::DatasetRow;
use serde_json::Value;
use tree::keys::{ACCOUNT_ROW, OBJECT, OLD_VERSION, UPLOAD};

use crate::context::SiteContext;
use crate::error::{Result, SiteError};

/// Proves that a blob of this cluster was named to the peer.
pub(crate) struct BlobChecks(Vec<u8>);

impl BlobChecks {
    pub fn new(context: &SiteContext) -> BlobChecks {
        BlobChecks(context.meta.0.peers().secret())
    }

    pub fn of(&self, partition: u32, blob: u64) -> u64 {
        let mac = hmac_sha256(&self.0, &[b"bixi blob name v1", &partition.to_be_bytes(), &blob.to_be_bytes()]);
        u64::from_be_bytes(std::array::from_fn(|index| mac[index]))
    }
}

/// A page of this site's rows, as it travels.
pub(crate) async fn page(context: &SiteContext, dataset: &DatasetRow, ask: AskRows) -> Result<RowPage> {
    let mut page = context.meta.ask(questions::Rows(ask)).await?.rows.ok_or(SiteError::SnapshotGone)?;
    let checks = BlobChecks::new(context);
    let partition = partition_of(dataset.local).0.into();
    for row in &mut page.rows {
        for used in &mut row.blobs {
            let name = &mut used.range.name;
            if name.cluster == context.cluster() {
                name.check = checks.of(name.partition, name.blob);
            }
            used.source
                .iter_mut()
                .filter(|source| source.blob != 0)
                .for_each(|source| source.check = checks.of(partition, source.blob));
        }
        open_secrets(context, row).await?;
    }
    Ok(page)
}

/// Makes a row of the peer ready for a command.
pub(crate) async fn take_in(context: &SiteContext, checks: &BlobChecks, row: &mut RowChange) -> Result<()> {
    for used in &mut row.blobs {
        let BlobRange { name, start, len } = used.range;
        let is_forged = name.cluster == context.cluster() && name.check != checks.of(name.partition, name.blob);
        if is_forged
            || len == 0
            || start.checked_add(len).is_none()
            || used.source.take().is_none_or(|source| source.len != len)
        {
            return Err(SiteError::malformed_answer());
        }
    }
    seal_secrets(context, row).await
}

/// Opens the secrets of a row of the accounts. Other rows stay as they are.
pub async fn open_secrets(context: &SiteContext, row: &mut RowChange) -> Result<()> {
    let open =
        async |access_key: &str, sealed: &[u8]| match context.objects.accounts().open_secret(access_key, sealed).await?
        {
            Some(opened) => Ok(opened.text.expose().clone().into_bytes()),
            None => Err(SiteError::Unreadable(format!("the secret of access key {access_key} cannot be opened"))),
        };
    convert_secrets(row, open).await
}

/// The reverse of [`open_secrets`], by this cluster's key.
pub async fn seal_secrets(context: &SiteContext, row: &mut RowChange) -> Result<()> {
    let seal =
        async |access_key: &str, secret: &[u8]| Ok(context.objects.accounts().sealer().await?.seal(access_key, secret));
    convert_secrets(row, seal).await
}

/// A row's value as it is sent, without the fields that depend on a site's own clock, so that it is the same at both
/// sites.
pub(crate) fn without_clocks(row: &RowChange) -> Vec<u8> {
    let stripped = match row.key.first().copied() {
        Some(OBJECT | OLD_VERSION) => proto::decode::<ObjectRow>(&row.value).ok().map(|mut row| {
            (row.clock_ms, row.replaced_clock_ms) = (0, row.replaced_clock_ms.min(1));
            row.meta.lock.iter_mut().for_each(|lock| lock.retention.until_clock_ms = 0);
            proto::encode(&row)
        }),
        Some(UPLOAD) => proto::decode::<UploadRow>(&row.value).ok().map(|mut row| {
            row.clock_ms = 0;
            row.meta.lock.iter_mut().for_each(|lock| lock.retention.until_clock_ms = 0);
            proto::encode(&row)
        }),
        _ => None,
    };
    stripped.unwrap_or_else(|| row.value.to_vec())
}

/// Passes each secret of a row of the accounts through `convert`, with the id of its key.
async fn convert_secrets(row: &mut RowChange, convert: impl AsyncFn(&str, &[u8]) -> Result<Vec<u8>>) -> Result<()> {
    let malformed = || SiteError::Invalid("a row of the accounts is malformed".into());
    match &row.key[..] {
        _ if row.is_removal => {}
        [ACCOUNT_ROW, table::ACCESS_KEY, id @ ..] => {
            let key: AccessKeyRow = proto::decode(&row.value).map_err(|_| malformed())?;
            let sealed_secret = convert(str::from_utf8(id).map_err(|_| malformed())?, &key.sealed_secret).await?.into();
            row.value = proto::encode(&AccessKeyRow { sealed_secret, ..key }).into();
        }
        // An entity is the gateway's JSON. It has each secret in base64 at `keys.ID.sealed_secret`.
        [ACCOUNT_ROW, table::ENTITY, ..] => {
            let mut entity: Value = serde_json::from_slice(&row.value).map_err(|_| malformed())?;
            for (id, key) in entity.get_mut("keys").and_then(Value::as_object_mut).into_iter().flatten() {
                let secret = key.get_mut("sealed_secret").ok_or_else(malformed)?;
                let bytes = secret.as_str().and_then(base64_decode).ok_or_else(malformed)?;
                *secret = base64_encode(&convert(id, &bytes).await?).into();
            }
            row.value = entity.to_string().into();
        }
        _ => {}
    }
    Ok(())
}
