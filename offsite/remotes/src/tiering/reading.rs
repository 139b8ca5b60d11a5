//! Reads blobs from their remotes, for the clients of one reactor. No bandwidth limit holds them up.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::chunk::reader::RemoteBlobs;
use client::meta::MetaClient;
use client::object::Objects;
use futures_util::future::LocalBoxFuture;
use platform::clock::Instant;
use platform::tls::ClientTls;
use proto::remote::questions;
use proto::remote_place::RemotePlace;
use types::ids::RemoteId;

use super::pieces::Pieces;
use crate::error::{RemoteError, Result};
use crate::remote::secrets::RemoteSecrets;
use crate::remote::store::Remote;
use crate::remote_metadata::RemoteMetadata;

/// A new key of a remote is used after this long at most, or after a failure.
const KEPT: Duration = Duration::from_secs(60);

struct RemoteReader {
    meta: MetaClient,
    secrets: RemoteSecrets,
    /// The cached client of each remote, with the time until which it may be used.
    known: RefCell<BTreeMap<RemoteId, (Instant, Rc<Pieces>)>>,
}

/// `system_tls` has the authorities that the machine trusts.
pub fn install(objects: &Objects, system_tls: Option<ClientTls>) {
    let secrets = RemoteSecrets { accounts: objects.accounts().clone(), system_tls };
    objects.blobs().reader().set_remote_blobs(Rc::new(RemoteReader {
        meta: objects.meta().clone(),
        secrets,
        known: RefCell::default(),
    }));
}

impl RemoteBlobs for RemoteReader {
    fn read(&self, place: RemotePlace, range: Range<u64>) -> LocalBoxFuture<'_, std::result::Result<Bytes, String>> {
        Box::pin(async move {
            let read = async { self.pieces(place.remote()).await?.read(place, range).await }.await;
            read.map_err(|error| {
                // The detailed error goes only to the log, because it names the operator's remote and store, which a
                // tenant need not learn.
                tracing::warn!(%error, "a blob cannot be read from its remote");
                self.known.borrow_mut().remove(&place.remote());
                "the store that holds this object's storage class cannot be read now".to_owned()
            })
        })
    }
}

impl RemoteReader {
    async fn pieces(&self, remote: RemoteId) -> Result<Rc<Pieces>> {
        let platform = self.meta.platform();
        let known = self.known.borrow().get(&remote).cloned();
        if let Some((_, pieces)) = known.filter(|(until, _)| platform.clock().now() < *until) {
            return Ok(pieces);
        }
        let meta = RemoteMetadata { client: self.meta.clone(), remote, lease: 0 };
        let gone = || RemoteError::NotFound("the remote is gone".into());
        let row =
            meta.ask(questions::Remotes).await?.remotes.into_iter().find(|row| row.id() == remote).ok_or_else(gone)?;
        let mut config = self.secrets.config_of(&row).await?;
        config.access.bandwidth = 0;
        let key = self.secrets.open_data_key(&row.sealed_blob_key).await?;
        let pieces =
            Rc::new(Pieces::new(Rc::new(Remote::hasty(platform, config)?), key, self.meta.peers().cluster().0));
        self.known.borrow_mut().insert(remote, (platform.clock().now() + KEPT, Rc::clone(&pieces)));
        Ok(pieces)
    }
}
