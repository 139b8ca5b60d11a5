//! Which replacement of the cluster's certificate authority this node takes part in.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use proto::members::exchange;
use tokio::sync::Mutex;

/// A rotation without a message for this long counts as abandoned.
pub(super) const ABANDONED_AFTER: Duration = Duration::from_secs(60);
/// A node's refusal of a second exchange.
pub(super) const UNDER_WAY: &str = "another exchange of the authority is under way";

#[derive(Clone, Copy)]
pub(super) struct Rotation {
    pub(super) authority: u64,
    pub(super) heard: Instant,
    /// The last step was taken.
    pub(super) is_over: bool,
}

#[derive(Clone, Default)]
pub struct RotationState {
    pub(super) current: Rc<RefCell<Option<Rotation>>>,
    /// Serializes read-modify-write of the certificate files.
    pub identity_files: Rc<Mutex<()>>,
}

impl RotationState {
    /// Checks that a phase may run now, and records it. Only `TRUST` starts a rotation.
    pub(super) fn admit(&self, authority: u64, step: u32, now: Instant) -> Result<(), &'static str> {
        let mut current = self.current.borrow_mut();
        let is_on = |one: &Rotation| !one.is_over && now.saturating_since(one.heard) < ABANDONED_AFTER;
        let is_other = |one: &Rotation| one.authority != authority && (step > exchange::TRUST || is_on(one));
        match &*current {
            Some(other) if is_other(other) => return Err(UNDER_WAY),
            _ if step == exchange::ASK => return Ok(()),
            None if step != exchange::TRUST => return Err("it has not heard of that exchange; give the command again"),
            _ => {}
        }
        *current = Some(Rotation { authority, heard: now, is_over: step == exchange::FORGET });
        Ok(())
    }

    /// Whether a rotation is in progress. A node that joined now and started later would trust only the old authority.
    pub fn is_on(&self, now: Instant) -> bool {
        self.current.borrow().is_some_and(|one| !one.is_over && now.saturating_since(one.heard) < ABANDONED_AFTER)
    }
}
