//! The leader's part in requests about volumes: takeover from a silent owner, and long polls for changes.

use std::time::Duration;

use proto::keys;
use proto::volume::{AskWatch, AttachVolume, VolumeRow};
use tokio::sync::Notify;

use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::server::error::MetaServerError;

/// After this much silence of its owner, a volume can be taken over without force.
const SILENT: Duration = Duration::from_secs(3);
/// The longest time a poll is held; below the threshold for slow requests.
const WATCH: Duration = Duration::from_millis(800);

/// An owner that is silent does not keep others from attaching its volume.
pub(super) fn allow_takeover_if_silent(context: &Context, body: &mut AttachVolume) -> Result<(), MetaServerError> {
    let now = context.platform.clock().now();
    let row: Option<VolumeRow> = Txn::new(context.replica.store()).get(&keys::volume(&body.name))?;
    if let Some(row) = row.filter(VolumeRow::has_owner) {
        let silence = context.liveness.borrow().session_silence(row.session, now);
        body.take_over |= silence.is_some_and(|silence| silence > SILENT);
    }
    Ok(())
}

/// Wakes the long polls when a command has changed a volume's row.
#[derive(Default)]
pub(super) struct VolumeWatch {
    changed: Notify,
}

impl VolumeWatch {
    pub(super) fn notify(&self) {
        self.changed.notify_waiters();
    }

    /// Returns a volume's row as soon as its revision differs from the one given, or after `WATCH`.
    pub(super) async fn wait(&self, context: &Context, ask: &AskWatch) -> Result<Vec<VolumeRow>, MetaServerError> {
        let clock = context.platform.clock();
        let deadline = clock.now() + WATCH;
        loop {
            let changed = self.changed.notified();
            let row: Option<VolumeRow> = Txn::new(context.replica.store()).get(&keys::volume(&ask.name))?;
            let left = deadline.saturating_since(clock.now());
            if left.is_zero() || row.as_ref().is_none_or(|row| row.revision != ask.revision) {
                // A leader that was deposed meanwhile must not answer.
                context.replica.read_barrier().await?;
                return Ok(row.into_iter().collect());
            }
            // Read the row again after either a change or the timeout.
            let _ = clock.timeout(left, changed).await;
        }
    }
}
