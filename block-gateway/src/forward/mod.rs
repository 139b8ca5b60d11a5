//! Forwarding: a node serves a volume that another node owns.
//!
//! ```text
//! client -> Route --link--> Links -> Attachment      (the route's node, then the owner)
//! ```
//!
//! Each client has a [`route`] to its volume. If that leads to another node it is a *link*, with [`keeper`] at this end
//! and [`links`] at the owner's. When the owner changes, the route resumes at the next one or attaches the volume
//! itself, and repeats what was not answered.
//!
//! Invariant: a repeated or delayed write never lands after a later client's write. Generations fence the calls of one
//! link, and [`succession`] says who may resume. `docs/decisions/forwarding.md` has the reasons.

pub(crate) mod budget;
mod errors;
mod keeper;
pub(crate) mod links;
mod locate;
mod route;
pub(crate) mod serve;
pub(crate) mod succession;

use std::time::Duration;

use client::volume::VolumeError;

use self::route::Route;
use crate::exports::Export;
use crate::registry::Registry;

/// The longest that the owner holds a keep-alive.
const KEEP_ALIVE_HOLD: Duration = Duration::from_millis(500);
/// Reads and writes are forwarded in pieces of this size.
const PIECE_LEN: u64 = 1 << 20;

/// Opens a volume for a new client: here, or through the node that owns it. A snapshot is always read here.
///
/// # Errors
/// No such volume; a process that takes no links owns it; neither its owner nor its chunks can be reached.
pub async fn connect(registry: &Registry, name: &str) -> Result<Export, VolumeError> {
    if name.contains('@') {
        return registry.open(name).await.map(Export::from);
    }
    let mut caller = locate::Caller::new(registry, name);
    let found = caller.open().await?;
    Ok(Route::start(caller, found))
}
