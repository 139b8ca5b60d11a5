//! How a connection changes to TLS (RFC 9289): its first call is a probe, and the handshake follows the reply.
//!
//! Invariant: a connection is plain for all its calls or for none, so no call or reply crosses from one state to the other.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use client::meta::MetaClient;
use platform::net::Stream;
use platform::net::tls_records::RecordCount;
use proto::{ask, level};
use tokio::io::AsyncWriteExt;

use super::call;
use super::config::TlsConfig;

/// From the probe to the end of the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A gateway's offer of TLS.
pub(super) struct StartTls {
    pub config: TlsConfig,
    meta: MetaClient,
    has_level: Cell<bool>,
}

/// Says when a connection in TLS has to end, so that its key is never updated.
pub(super) struct KeyUse {
    records: RecordCount,
    records_max: u64,
}

impl StartTls {
    pub fn new(meta: &MetaClient, config: TlsConfig) -> StartTls {
        StartTls { config, meta: meta.clone(), has_level: Cell::new(false) }
    }

    /// Until its upgrade is finalized, a cluster cannot record that a client uses TLS. While no leader answers this is not
    /// known, and the probe is accepted, since Linux would pass a refusal on to its programs.
    pub async fn lacks_level(&self) -> bool {
        if self.has_level.get() {
            return false;
        }
        let Ok(cluster) = self.meta.query(ask::Cluster).await else { return false };
        self.has_level.set(cluster.is_some_and(|row| row.feature_level >= level::NFS_TLS));
        !self.has_level.get()
    }

    /// Answers the probe with this transaction id, and shakes hands.
    pub async fn accept(&self, xid: u32, mut stream: Stream) -> io::Result<(Stream, KeyUse)> {
        let handshake = async {
            stream.write_all(&call::start_tls_record(xid)).await?;
            self.config.certificate.accept(stream).await.map_err(io::Error::other)
        };
        let clock = self.meta.platform().clock();
        let (stream, records) = clock.timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(io::Error::other)??;
        Ok((stream, KeyUse { records, records_max: self.config.records_max }))
    }
}

impl KeyUse {
    pub fn is_exhausted(&self) -> bool {
        self.records.get() >= self.records_max
    }
}
