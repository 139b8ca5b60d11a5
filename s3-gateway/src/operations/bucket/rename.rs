//! What must change, and what cannot, when a bucket leaves the trash under another name.

use client::object::copies;
use client::object::settings::BucketSettings;
use policy::rewrite;
use proto::bucket::{SettingEntry, SettingKind};
use proto::bucket_copy::BucketCopy;
use s3_client::xml::read;

use crate::access_log::destination::DOCUMENT;
use crate::accounts::account::Account;
use crate::accounts::entity::{Document, Kind};

#[derive(Clone, Copy)]
pub struct Rename<'a> {
    pub old: &'a str,
    pub new: &'a str,
}

impl Rename<'_> {
    /// The settings that change when the bucket leaves the trash under the new name. It gets the rights of a copy, and keeps its other
    /// settings. An access log that it writes into itself follows it.
    pub fn settings(self, stored: &BucketSettings, feature_level: u64) -> Vec<SettingEntry> {
        let settings = &stored.entries();
        let copy = BucketCopy {
            source_name: self.old,
            name: self.new,
            settings,
            source_settings: Some(settings),
            is_of_past: false,
            feature_level,
        };
        let mut changed = copies::settings_of(&copy);
        changed.retain(|entry| !settings.contains(entry));
        let logging = stored.get(SettingKind::Logging).and_then(|document| self.logging(document));
        changed.extend(logging.map(|document| SettingEntry::new(SettingKind::Logging, document)));
        changed
    }

    /// Lists the policies of an account that name the old bucket, each as the ARN of its entity and the function that
    /// it has for that entity. They are not changed, because they may be meant for the bucket that has the old name
    /// now.
    pub fn identity_policies(self, account: &Account) -> Vec<String> {
        let names_it = |document: &Document| rewrite::bucket(document.text(), self.old, self.new).is_some();
        let mut found = Vec::new();
        for entity in account.identities().chain(account.all(Kind::Policy)).chain(account.all(Kind::Root)) {
            let inline = entity.inline.iter().filter(|(_, document)| names_it(document));
            found.extend(inline.map(|(name, _)| format!("{} (inline policy {name})", entity.arn)));
            let limited = entity.keys.iter().filter(|(_, key)| key.policy.as_ref().is_some_and(names_it));
            found.extend(limited.map(|(id, _)| format!("{} (policy of key {id})", entity.arn)));
            let in_force = entity.versions.get(&entity.default_version);
            found.extend(in_force.filter(|version| names_it(&version.document)).map(|_| entity.arn.clone()));
        }
        found
    }

    fn logging(self, document: &[u8]) -> Option<String> {
        let mut root = read::parse(document, &DOCUMENT).ok()?;
        let mut fields = root.children.iter_mut().flat_map(|enabled| &mut enabled.children);
        let target = fields.find(|field| field.name == "TargetBucket" && field.text.trim() == self.old)?;
        self.new.clone_into(&mut target.text);
        Some(root.to_document())
    }
}
