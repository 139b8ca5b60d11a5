//! Forwarding: a node serves a volume that another node owns.
//!
//! ```text
//! client -> Route --link--> Links -> Attachment      (the route's node, then the owner)
//! ```
//!
//! Each forwarded client has a *link*: [`route`] is its end at the forwarding node, [`links`] the owner's. When the
//! owner stops, dies or hands the volume over, the route resumes at the next owner or attaches the volume itself, and
//! repeats what was not answered.
//!
//! Invariant: a repeated or delayed write never lands after a later client's write. Generations fence the calls of one
//! link, and [`succession`] says who may resume. `docs/decisions/forwarding.md` has the reasons.

mod errors;
pub(crate) mod links;
mod locate;
mod route;
pub(crate) mod serve;
pub(crate) mod succession;

use std::time::Duration;

use client::volume::VolumeError;

use self::locate::Found;
use self::route::Route;
use crate::exports::Export;
use crate::lease::Lease;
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
    match caller.open().await? {
        Found::Here(held) => Ok(Export::from(Lease::of_volume(held))),
        Found::There(address, answer) => Ok(Route::start(caller, address, &answer)),
    }
}
