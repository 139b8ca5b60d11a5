//! The audit record of a request in flight, which handlers fill in as they learn about the request.

use std::sync::{Arc, Mutex, PoisonError};

use admin_api::audit::AuditRecord;
use http::request::Parts;

/// Longer values are cut. A bucket's name with the longest object key fits.
const VALUE_LEN_MAX: usize = 1_100;
/// The largest number of values in one detail. It is enough for the keys of a DeleteObjects request.
const VALUES_MAX: usize = 1_000;

/// A handle on the record; it does nothing when no audit log is kept. It travels in the request's extensions, which
/// must be thread-safe, but only one thread uses it.
#[derive(Clone, Default)]
pub struct AuditNote(Option<Arc<Mutex<AuditRecord>>>);

impl AuditNote {
    pub(super) fn new(record: AuditRecord) -> AuditNote {
        AuditNote(Some(Arc::new(Mutex::new(record))))
    }

    /// The note of a request.
    pub fn of(parts: &Parts) -> AuditNote {
        parts.extensions.get().cloned().unwrap_or_default()
    }

    /// Whether an audit log is kept.
    pub fn is_kept(&self) -> bool {
        self.0.is_some()
    }

    /// Changes the record, if there is one.
    pub fn edit(&self, change: impl FnOnce(&mut AuditRecord)) {
        if let Some(record) = &self.0 {
            change(&mut record.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }

    /// Records what is asked for.
    pub fn action(&self, service: &str, name: &str) {
        self.edit(|record| record.action = format!("{service}:{}", bounded(name)));
    }

    /// Records what the request is aimed at.
    pub fn resource(&self, name: &str) {
        self.edit(|record| record.resource = bounded(name));
    }

    /// Records the code of an error.
    pub fn error(&self, code: &str) {
        self.edit(|record| record.error = code.to_owned());
    }

    /// Adds a value to a detail. The first one also names the resource, unless that is known.
    pub fn detail(&self, name: &str, value: &str) {
        self.edit(|record| {
            if record.resource.is_empty() {
                record.resource = bounded(value);
            }
            let values = record.details.entry(name.to_owned()).or_default();
            if values.len() < VALUES_MAX {
                values.push(bounded(value));
            }
        });
    }
}

fn bounded(text: &str) -> String {
    text[..text.floor_char_boundary(VALUE_LEN_MAX)].to_owned()
}
