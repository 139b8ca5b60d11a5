//! The settings of a copy of a bucket, and the names under which policies judge it. `proto::bucket_copy` has the rule.

use bytes::Bytes;
use policy::rewrite;
use proto::bucket::{SettingEntry, SettingKind};
use proto::bucket_copy::{BucketCopy, CopiedFrom, InheritedStatements};

use super::api::BucketInfo;

/// The settings of a copy, with its own name in its policy.
pub fn settings_of(copy: &BucketCopy<'_>) -> Vec<SettingEntry> {
    copy.new_settings(|stored, statements| {
        let text = String::from_utf8_lossy(stored);
        let renamed = rewrite::bucket(&text, copy.source_name, copy.name).unwrap_or_else(|| text.into_owned());
        match statements {
            InheritedStatements::All => Some(renamed.into()),
            InheritedStatements::Denials => rewrite::denials(&renamed).map(Bytes::from),
        }
    })
}

impl BucketInfo {
    /// The name by which policies refer to the bucket. A drill's clone goes by the name of its source bucket, on
    /// whichever port it is reached.
    pub fn name_in_policies(&self) -> &str {
        self.drill_names.as_ref().map_or(&self.name, |names| &names.real)
    }

    /// The name of its row in the metadata.
    pub fn stored_name(&self) -> &str {
        self.drill_names.as_ref().map_or(&self.name, |names| &names.stored)
    }

    /// Present if the bucket is a copy that has not been detached.
    pub fn copied_from(&self) -> Option<&CopiedFrom> {
        // The metaserver stores only a value that it can decode.
        self.settings.parsed(SettingKind::CopiedFrom, |stored| proto::decode(stored).unwrap_or_default())
    }

    /// The other names under which a policy's restrictions hold here: those of its sources, and the stored name of a drill's clone.
    pub fn restricting_names(&self) -> impl Iterator<Item = &String> {
        let sources = self.copied_from().into_iter().flat_map(|copied_from| &copied_from.names);
        sources.chain(self.drill_names.as_ref().map(|names| &names.stored))
    }
}
