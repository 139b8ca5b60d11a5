//! Where in the stored rows the sealed secrets lie, and the context for which each is sealed.

use bytes::Bytes;
use crypto::hash::{base64_decode, base64_encode};
use crypto::secret::Secret;
use proto::bucket::SettingKind;
use proto::keys::table;
use proto::migration::{SEALED_FOR, SourceRow};
use proto::operator_setting::{OperatorSetting, OperatorSettingKind};
use proto::remote::rows::{JobRow, RemoteRow};
use proto::rows::AccessKeyRow;
use proto::sealing::{ExposedSecret, OF_REMOTE, OF_SITE_LINK, SecretKind};
use proto::site::rows::SiteRow;
use serde_json::Value;

pub(super) struct SealedField<'a> {
    pub context: &'a str,
    pub sealed: &'a [u8],
    /// `None` if it is sealed although it opens nothing, or if another field is listed for the same secret.
    pub listed_as: Option<ExposedSecret>,
}

impl SealedField<'_> {
    /// The part of the opened field that a thief can use. An event target is JSON, in which other settings may change.
    pub fn secret_part(&self, opened: &[u8]) -> Secret<Vec<u8>> {
        let is_target = self.listed_as.as_ref().is_some_and(|listed| listed.kind() == SecretKind::EventTarget);
        let target: Value = is_target.then(|| serde_json::from_slice(opened).ok()).flatten().unwrap_or_default();
        // A webhook without a token is opened by its URL.
        let part = ["token", "password", "url"].into_iter().find_map(|name| target[name].as_str());
        Secret::new(part.map_or(opened, str::as_bytes).to_vec())
    }
}

/// Returns the bytes that are to replace those of the field, if any.
type Visit<'a> = dyn FnMut(SealedField<'_>) -> Option<Vec<u8>> + 'a;

/// Shows each sealed secret of a row to `visit`. Returns the row's new value if that has replaced one.
pub(super) fn visit_secrets(key: &[u8], value: &[u8], visit: &mut Visit<'_>) -> Option<Vec<u8>> {
    let mut fields = Fields { visit, has_changed: false };
    let value = match key {
        [table::ACCESS_KEY, access_key @ ..] => {
            let mut row: AccessKeyRow = proto::decode(value).ok()?;
            let access_key = str::from_utf8(access_key).ok()?;
            let kind = if row.is_root { SecretKind::RootCredentials } else { SecretKind::AccessKey };
            fields.show(access_key, &mut row.sealed_secret, listed(kind, access_key, &row.user));
            proto::encode(&row)
        }
        [table::ENTITY, ..] => fields.of_entity(value)?,
        [table::SETTING, .., kind] if *kind == SettingKind::Source as u8 => {
            let mut row: SourceRow = proto::decode(value).ok()?;
            fields.show(
                SEALED_FOR,
                &mut row.sealed_secret,
                listed(SecretKind::MigrationSource, &row.access_key, &row.url),
            );
            proto::encode(&row)
        }
        [table::OPERATOR_SETTING, ..] => {
            let mut row: OperatorSetting = proto::decode(value).ok()?;
            let target = listed(SecretKind::EventTarget, &row.name, "")
                .filter(|_| row.kind() == OperatorSettingKind::EventTarget);
            fields.show(&row.kind().seal_context(&row.name), &mut row.sealed_value, target);
            proto::encode(&row)
        }
        [table::SITE] => {
            let mut row: SiteRow = proto::decode(value).ok()?;
            let name = row.peer.as_ref().map_or(&row.name, |peer| &peer.name);
            fields.show(OF_SITE_LINK, &mut row.sealed_credentials, listed(SecretKind::SitePairing, name, ""));
            proto::encode(&row)
        }
        [table::REMOTE, ..] => fields.of_remote(proto::decode(value).ok()?),
        [table::REMOTE_JOB, ..] => {
            let mut row: JobRow = proto::decode(value).ok()?;
            fields.show(OF_REMOTE, &mut row.restore.as_mut()?.sealed_key, None);
            proto::encode(&row)
        }
        _ => return None,
    };
    fields.has_changed.then_some(value)
}

fn listed(kind: SecretKind, name: &str, owner: &str) -> Option<ExposedSecret> {
    Some(ExposedSecret { kind: kind.into(), name: name.to_owned(), owner: owner.to_owned() })
}

struct Fields<'a, 'b> {
    visit: &'a mut Visit<'b>,
    has_changed: bool,
}

impl Fields<'_, '_> {
    fn show(&mut self, context: &str, sealed: &mut Bytes, listed_as: Option<ExposedSecret>) {
        if !sealed.is_empty()
            && let Some(new) = (self.visit)(SealedField { context, sealed, listed_as })
        {
            *sealed = new.into();
            self.has_changed = true;
        }
    }

    /// An entity is the gateway's JSON. It has each secret in base64 at `keys.ID.sealed_secret`.
    fn of_entity(&mut self, value: &[u8]) -> Option<Vec<u8>> {
        let mut entity: Value = serde_json::from_slice(value).ok()?;
        let user = entity["name"].as_str().unwrap_or_default().to_owned();
        for (access_key, key) in entity.get_mut("keys")?.as_object_mut()? {
            let field = key.get_mut("sealed_secret")?;
            let mut sealed = Bytes::from(base64_decode(field.as_str()?)?);
            self.show(access_key, &mut sealed, listed(SecretKind::IamKey, access_key, &user));
            *field = base64_encode(&sealed).into();
        }
        Some(entity.to_string().into_bytes())
    }

    fn of_remote(&mut self, mut row: RemoteRow) -> Vec<u8> {
        let of_kind = |kind| listed(kind, &row.name, "");
        self.show(OF_REMOTE, &mut row.access.sealed_secret, of_kind(SecretKind::RemoteCredentials));
        self.show(OF_REMOTE, &mut row.access.sealed_token, None);
        self.show(OF_REMOTE, &mut row.access.sealed_proxy_login, of_kind(SecretKind::RemoteProxyLogin));
        self.show(OF_REMOTE, &mut row.sealed_blob_key, of_kind(SecretKind::ColdDataKey));
        if let Some(plan) = &mut row.plan {
            self.show(OF_REMOTE, &mut plan.sealed_key, of_kind(SecretKind::BackupKey));
        }
        proto::encode(&row)
    }
}
