//! Accepts clients.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use client::tenants::registry::Tenants;
use platform::Platform;
use platform::connection_limiter::Permit;
use platform::net::{Listener, Stream};
use platform::stop::Stop;
use platform::tls::ServerTls;
use tokio::io::AsyncWriteExt;

use super::handshake::{Agreed, Greeted};
use super::{handshake, transmission};
use crate::catalog::Catalog;
use crate::exports::{Exports, Opened};
use crate::listening::{self, UNNAMED, client_address};
use crate::registries::Registries;

const HANDSHAKE: Duration = Duration::from_secs(60);

/// The most connections, if file descriptors allow. Bounded because each may fill its buffers.
pub const CONNECTIONS_MAX: usize = 512;

/// Serves exports, and volumes by their plain names, `connections_max` clients at once, until the process is about to end. With `tls`
/// clients must use TLS.
#[boxed(?Send)]
pub async fn serve(
    platform: Platform,
    listener: Listener,
    registries: Registries,
    tls: Option<ServerTls>,
    connections_max: usize,
    stop: Stop,
) {
    accept(platform, listener, registries, None, tls, connections_max, stop).await;
}

/// Serves exactly one volume. Clients that give no export name get this volume too.
#[boxed(?Send)]
pub async fn serve_one(platform: Platform, listener: Listener, registries: Registries, name: String, stop: Stop) {
    accept(platform, listener, registries, Some(name), None, CONNECTIONS_MAX, stop).await;
}

async fn accept(
    platform: Platform,
    listener: Listener,
    registries: Registries,
    only: Option<String>,
    tls: Option<ServerTls>,
    connections_max: usize,
    stop: Stop,
) {
    let serve = |stream: Stream, permit: Permit| {
        let exports = Catalog::new(registries.clone(), client_address(&stream), "nbd", &permit);
        let platform = platform.clone();
        let only = only.clone();
        let tls = tls.clone();
        let stop = stop.clone();
        async move { serve_client(&platform, stream, tls.as_ref(), &exports, only.as_deref(), (&permit, &stop)).await }
    };
    listening::accept(&platform, listener, connections_max, &stop, serve).await;
}

async fn serve_client(
    platform: &Platform,
    stream: Stream,
    tls: Option<&ServerTls>,
    exports: &Catalog,
    only: Option<&str>,
    (permit, stop): (&Permit, &Stop),
) -> io::Result<()> {
    let agreeing = async {
        match tls {
            Some(tls) => agree_secured(stream, tls, exports, only).await,
            None => agree(stream, exports, only).await,
        }
    };
    let agreeing = permit.unless_evicted(in_time(platform, agreeing));
    let stays_unnamed = async {
        platform.clock().sleep(UNNAMED).await;
        while exports.has_named_any() {
            platform.clock().sleep(UNNAMED).await;
        }
    };
    let agreed = tokio::select! {
        biased;
        () = stop.begun() => return Ok(()),
        () = stays_unnamed => return Err(io::Error::new(io::ErrorKind::TimedOut, "it has named no export")),
        agreed = agreeing => agreed,
    };
    let Some(agreed) = agreed else {
        return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "it made room for others"));
    };
    let Some((stream, Agreed { export, terms })) = agreed? else { return Ok(()) };
    permit.works();
    let (meter, _connection, _attachment) = exports.charged.take().expect("the catalog has opened the device");
    match export {
        Opened::Here(export) => transmission::run(platform, stream, export, terms, meter, stop).await,
        Opened::Elsewhere(export) => {
            let stream = stream.detach()?;
            let stop = stop.clone();
            let serve = async move |platform, export| {
                transmission::run(&platform, stream.attach()?, export, terms, meter, &stop).await
            };
            export.serve(platform, serve).await
        }
    }
}

/// One client's session, from its first byte to its last. With `only`, that export is the only one.
///
/// # Errors
/// The connection is broken, the client breaks the protocol, or the export is not on this reactor.
pub async fn session<S>(platform: &Platform, stream: S, exports: &dyn Exports, only: Option<&str>) -> io::Result<()>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + 'static,
{
    match in_time(platform, agree(stream, exports, only)).await? {
        Some((stream, Agreed { export: Opened::Here(export), terms })) => {
            let meter = Arc::new(Tenants::default()).volume_meter(only.unwrap_or_default());
            transmission::run(platform, stream, export, terms, meter, &Stop::default()).await
        }
        Some(_) => Err(io::Error::new(io::ErrorKind::Unsupported, "the export is on another reactor")),
        None => Ok(()),
    }
}

/// Runs the handshake from its first byte. Returns the export that client and server have agreed on, if any.
async fn agree<S>(mut stream: S, exports: &dyn Exports, only: Option<&str>) -> io::Result<Option<(S, Agreed)>>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + 'static,
{
    let Some(greeted) = handshake::greet(&mut stream).await? else { return Ok(None) };
    negotiate(stream, greeted, exports, only).await
}

/// As [`agree`], but after STARTTLS.
async fn agree_secured(
    mut stream: Stream,
    tls: &ServerTls,
    exports: &dyn Exports,
    only: Option<&str>,
) -> io::Result<Option<(Stream, Agreed)>> {
    let Some(greeted) = handshake::wait_for_tls(&mut stream).await? else { return Ok(None) };
    let stream = stream.accept_tls(tls).await.map_err(io::Error::other)?;
    negotiate(stream, greeted, exports, only).await
}

/// Negotiates options. Without an agreement the connection is shut down cleanly, including TLS.
async fn negotiate<S>(
    mut stream: S,
    greeted: Greeted,
    exports: &dyn Exports,
    only: Option<&str>,
) -> io::Result<Option<(S, Agreed)>>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    if let Some(agreed) = handshake::run(&mut stream, greeted, exports, only).await? {
        return Ok(Some((stream, agreed)));
    }
    stream.shutdown().await?;
    Ok(None)
}

async fn in_time<T>(platform: &Platform, agreeing: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    match platform.clock().timeout(HANDSHAKE, agreeing).await {
        Ok(done) => done,
        Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "no agreement in a minute")),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;
    use std::time::Duration;

    use bytes::Bytes;
    use client::volume::VolumeError;
    use platform::net::pair;
    use platform::sim::{SimOptions, Simulation};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::session;
    use crate::device::{Device, DeviceFuture, Run};
    use crate::exports::{Export, Exports, Opened};
    use crate::nbd::wire::{OPTION, PAYLOAD_MAX, cmd, option};

    /// A test device that reads as zeroes and counts the reads.
    #[derive(Default)]
    struct Zeroes {
        reads: Cell<usize>,
    }

    impl Device for Zeroes {
        fn size(&self) -> u64 {
            PAYLOAD_MAX
        }

        fn read(&self, _start: u64, len: u64) -> DeviceFuture<'_, Bytes> {
            self.reads.set(self.reads.get() + 1);
            Box::pin(std::future::ready(Ok(Bytes::from(vec![0; len as usize]))))
        }

        fn write(&self, _start: u64, _data: Bytes) -> DeviceFuture<'_, ()> {
            Box::pin(std::future::ready(Ok(())))
        }

        fn clear(&self, _start: u64, _len: u64) -> DeviceFuture<'_, ()> {
            Box::pin(std::future::ready(Ok(())))
        }

        fn flush(&self) -> Result<(), VolumeError> {
            Ok(())
        }

        fn status(&self, _start: u64, len: u64, _most: usize) -> DeviceFuture<'_, Vec<Run>> {
            Box::pin(std::future::ready(Ok(vec![Run { len, is_hole: false }])))
        }
    }

    struct One(Rc<Zeroes>);

    impl Exports for One {
        fn names(&self) -> DeviceFuture<'_, Vec<String>> {
            Box::pin(std::future::ready(Ok(vec!["disk".into()])))
        }

        fn size_of<'a>(&'a self, _name: &'a str) -> DeviceFuture<'a, u64> {
            Box::pin(std::future::ready(Ok(PAYLOAD_MAX)))
        }

        fn snapshots_of<'a>(&'a self, _name: &'a str) -> DeviceFuture<'a, Vec<String>> {
            Box::pin(std::future::ready(Ok(Vec::new())))
        }

        fn open<'a>(&'a self, _name: &'a str) -> DeviceFuture<'a, Opened> {
            let export = Export {
                device: Rc::clone(&self.0) as Rc<dyn Device>,
                lease: Box::new(()),
                leave: Box::new(|| Box::new(())),
            };
            Box::pin(std::future::ready(Ok(Opened::Here(export))))
        }
    }

    /// The bytes of a client that uses EXPORT_NAME, reads the whole device `count` times and disconnects.
    fn reads(count: u64) -> Vec<u8> {
        let mut bytes = 3u32.to_be_bytes().to_vec();
        bytes.extend_from_slice(&OPTION.to_be_bytes());
        bytes.extend_from_slice(&[option::EXPORT_NAME, 4].map(u32::to_be_bytes).concat());
        bytes.extend_from_slice(b"disk");
        for cookie in 0..count {
            bytes.extend_from_slice(&0x2560_9513u32.to_be_bytes());
            bytes.extend_from_slice(&u32::from(cmd::READ).to_be_bytes());
            bytes.extend_from_slice(&[cookie, 0].map(u64::to_be_bytes).concat());
            bytes.extend_from_slice(&(PAYLOAD_MAX as u32).to_be_bytes());
        }
        bytes
    }

    const HELLO: u64 = 18 + 10;

    #[test]
    fn a_client_that_reads_no_replies_is_read_no_more_requests() {
        let simulation = Simulation::new(1, SimOptions::default());
        let platform = simulation.platform();
        let counts = simulation.run(
            async move {
                let (mut ours, theirs) = pair(&platform);
                let disk = Rc::new(Zeroes::default());
                let inner = platform.clone();
                let exports = One(Rc::clone(&disk));
                let served = platform.tasks().spawn(async move { session(&inner, theirs, &exports, None).await });
                ours.write_all(&reads(10)).await.unwrap();
                platform.clock().sleep(Duration::from_secs(30)).await;
                let before = disk.reads.get();
                ours.shutdown().await.unwrap();
                let mut out = Vec::new();
                ours.read_to_end(&mut out).await.unwrap();
                served.await.unwrap().unwrap();
                (before, disk.reads.get(), out.len() as u64)
            },
            Duration::from_secs(3600),
        );
        assert_eq!(counts.unwrap(), (2, 10, HELLO + 10 * (16 + PAYLOAD_MAX)));
    }

    #[test]
    fn a_client_that_has_ended_is_not_waited_for_without_end() {
        let simulation = Simulation::new(1, SimOptions::default());
        let platform = simulation.platform();
        let ended = simulation.run(
            async move {
                let (mut ours, theirs) = pair(&platform);
                let inner = platform.clone();
                let exports = One(Rc::default());
                let served = platform.tasks().spawn(async move { session(&inner, theirs, &exports, None).await });
                ours.write_all(&reads(1)).await.unwrap();
                ours.shutdown().await.unwrap();
                let ended = served.await.unwrap();
                drop(ours);
                ended.map_err(|error| error.kind())
            },
            Duration::from_secs(3600),
        );
        assert_eq!(ended.unwrap(), Err(std::io::ErrorKind::TimedOut));
    }
}
