//! The leader's part in requests about volumes: takeover from a silent owner, and long polls for changes.

use std::time::Duration;

use proto::keys;
use proto::volume::{AskWatch, AttachVolume, VolumeRow};
use tokio::sync::Notify;

use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::server::error::MetaServerError;

/// An owner that was silent for so long can be taken over without being asked to.
const SILENT: Duration = Duration::from_secs(3);
/// How long a watch is held at most: less than what counts as slow.
const WATCH: Duration = Duration::from_millis(800);

/// An owner that is silent does not keep others from attaching its volume.
pub(super) fn allow_takeover_if_silent(context: &Context, body: &mut AttachVolume) -> Result<(), MetaServerError> {
    let now = context.platform.clock().now();
    let row: Option<VolumeRow> = Txn::new(context.replica.store()).get(&keys::volume(&body.name))?;
    if let Some(row) = row.filter(|row| row.session != 0) {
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

    /// The row of a volume when it is another revision than that, or after a moment.
    pub(super) async fn wait(&self, context: &Context, ask: &AskWatch) -> Result<Vec<VolumeRow>, MetaServerError> {
        let clock = context.platform.clock();
        let deadline = clock.now() + WATCH;
        loop {
            let changed = self.changed.notified();
            let row: Option<VolumeRow> = Txn::new(context.replica.store()).get(&keys::volume(&ask.name))?;
            let left = deadline.saturating_since(clock.now());
            if left.is_zero() || row.as_ref().is_none_or(|row| row.revision != ask.revision) {
                // A leader that was replaced meanwhile has nothing to say.
                context.replica.read_barrier().await?;
                return Ok(row.into_iter().collect());
            }
            // Late or in time, it looks again.
            let _ = clock.timeout(left, changed).await;
        }
    }
}
