//! The second site: the pair, its datasets with their roles and snapshots, and what a standby receives.
//!
//! Invariants:
//! - only the primary of a dataset takes writes ([`gate`]), and only a standby takes diffs;
//! - a standby's readers see its newest complete snapshot, and a promotion begins from that;
//! - a site that gives a state up keeps it as a diverged snapshot;
//! - nothing that the peer sends shortens the history.

pub(crate) mod accounts;
pub(crate) mod blobs;
mod copies;
pub(crate) mod datasets;
mod diverged;
mod drills;
pub(crate) mod gate;
pub(crate) mod mirror_snapshots;
mod pairing;
mod properties;
pub(super) mod received_rows;
pub(crate) mod registration;
mod role_changes;
mod roles;
mod transfers;

use proto::outcome::Outcome;
use proto::refusal::Refusal;
use proto::rows::ClusterRow;
use proto::site::change::{ChangeSite, SiteChange};

use super::context::{Applied, Env, refuse};
use super::txn::Txn;

pub(super) fn change(txn: &mut Txn<'_>, env: &Env, cluster: ClusterRow, body: &ChangeSite) -> Applied<Outcome> {
    let Some(change) = &body.change else { return refuse(Refusal::Malformed, "unknown operation") };
    Ok(match change {
        SiteChange::IssueToken(body) => pairing::issue_token(txn, env, body)?.into(),
        SiteChange::Pair(body) => pairing::pair(txn, env, cluster, body)?.into(),
        SiteChange::Unpair(_) => pairing::unpair(txn)?.into(),
        SiteChange::Configure(settings) => pairing::configure(txn, settings)?.into(),
        SiteChange::NotePeer(peer) => pairing::note_peer(txn, peer)?.into(),
        SiteChange::Register(_) => registration::register_page(txn, env)?.into(),
        SiteChange::Forget(named) => copies::forget(txn, env, named.dataset())?.into(),
        SiteChange::Offer(body) => mirror_snapshots::offer(txn, env, body)?.into(),
        SiteChange::PinUserSnapshot(body) => mirror_snapshots::pin_user_snapshot(txn, env, body)?.into(),
        SiteChange::Release(body) => mirror_snapshots::release(txn, env, body)?.into(),
        SiteChange::CreateCopy(body) => copies::create(txn, env, &cluster, body)?.into(),
        SiteChange::Receive(body) => transfers::receive(txn, env, body)?.into(),
        SiteChange::Commit(body) => transfers::commit(txn, env, body)?.into(),
        SiteChange::StoreKeys(body) => accounts::store_keys(txn, body)?.into(),
        SiteChange::Flush(named) => roles::flush(txn, env, named.dataset())?.into(),
        SiteChange::Demote(body) => roles::demote(txn, env, body)?.into(),
        SiteChange::Hear(body) => roles::hear(txn, env, body)?.into(),
        SiteChange::Promote(body) => roles::promote(txn, env, body)?.into(),
        SiteChange::Rejoin(body) => roles::rejoin(txn, env, body)?.into(),
        SiteChange::Advance(named) => role_changes::advance(txn, env, named.dataset())?.into(),
        SiteChange::MeasureDiverged(body) => diverged::note_measured(txn, env, body)?.into(),
        SiteChange::DiscardDiverged(body) => diverged::discard(txn, env, body)?.into(),
        SiteChange::Verify(body) => transfers::verify(txn, env, body)?.into(),
        SiteChange::FetchUnreadable(named) => transfers::fetch_unreadable(txn, named.dataset())?.into(),
        SiteChange::BeginDrill(drill) => drills::begin(txn, env, drill)?.into(),
        SiteChange::CloneForDrill(body) => drills::clone(txn, env, body)?.into(),
        SiteChange::EndDrill(_) => drills::end_page(txn, env)?.into(),
        SiteChange::NoteAwaited(awaited) => pairing::note_awaited(txn, awaited)?.into(),
        SiteChange::ExpectHandover(body) => roles::expect_handover(txn, body)?.into(),
    })
}
