//! The certificate that an operator gives a server for its clients: read at the start, and again while it serves, so
//! that a renewed one is taken up without a restart.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use admin_server::listener::tls::AdminTls;
use node::NodeError;
use platform::tls::rpc::RpcTls;
use platform::tls::{ServerTls, TlsError};
use platform::worker::{Next, Problem, StepResult, Worker};
use platform::{Platform, text_file};
use tokio::sync::Notify;

use super::flags::{AdminTlsMode, ServerArgs};

/// How often the files are looked at; SIGHUP does it at once.
const PERIOD: Duration = Duration::from_secs(30);

/// `--tls-cert` and `--tls-key`, and what is served with them.
#[derive(Clone, Default)]
pub struct Certificate {
    files: Option<CertificateFiles>,
    /// The TLS configuration for S3, if a certificate is given.
    pub s3: Option<ServerTls>,
    /// The TLS configuration for NBD, if the flags ask for it.
    pub nbd: Option<ServerTls>,
    /// The TLS configuration for NFS, if the flags ask for it. It shares the certificate of S3, also after a renewal.
    pub nfs: Option<RpcTls>,
    /// The TLS configuration for the admin port, if the flags ask for it. It shares the certificate of S3, also after a
    /// renewal.
    pub admin: Option<AdminTls>,
}

#[derive(Clone)]
struct CertificateFiles {
    cert: PathBuf,
    key: PathBuf,
    last_read: Pem,
}

type Pem = (Vec<u8>, Vec<u8>);

impl Certificate {
    /// Loads the files that the flags name. Fails with the reason if a file cannot be read or used.
    pub fn load(args: &ServerArgs) -> Result<Certificate, NodeError> {
        let (Some(cert), Some(key)) = (&args.tls_cert, &args.tls_key) else { return Ok(Certificate::default()) };
        let cert_pem = named_file(cert)?;
        let key_pem = named_file(key)?;
        let failed = |flags: &str, error: &TlsError| NodeError::new(format!("{flags}: {}", with_cause(error)));
        let s3 =
            ServerTls::from_pem(&cert_pem, &key_pem).map_err(|error| failed("--tls-cert and --tls-key", &error))?;
        let nbd = match &args.nbd_client_ca {
            Some(roots) => {
                let tls = ServerTls::with_client_roots(&cert_pem, &key_pem, &named_file(roots)?);
                Some(tls.map_err(|error| failed("--tls-cert, --tls-key and --nbd-client-ca", &error))?)
            }
            None => args.nbd_tls.then(|| s3.clone()),
        };
        let nfs_roots = args.nfs.nfs_client_ca.as_deref().map(named_file).transpose()?;
        let nfs = args.nfs.nfs_tls.map(|_| RpcTls::new(&s3, nfs_roots.as_deref())).transpose();
        let nfs = nfs.map_err(|error| failed("--nfs-client-ca", &error))?;
        let files = CertificateFiles { cert: cert.clone(), key: key.clone(), last_read: (cert_pem, key_pem) };
        let admin = args
            .admin_tls
            .map(|mode| AdminTls { certificate: s3.clone(), is_required: mode == AdminTlsMode::Required });
        Ok(Certificate { files: Some(files), s3: Some(s3), nbd, nfs, admin })
    }

    /// Starts the worker that reloads the files when they change.
    pub fn spawn_reload(self, platform: &Platform) {
        let Some(files) = self.files else { return };
        let listeners = self.s3.into_iter().chain(self.nbd).collect();
        let hangups = Rc::new(Notify::new());
        platform.tasks().spawn(note_hangups(Rc::clone(&hangups)));
        platform.spawn_worker(Reload { platform: platform.clone(), hangups, files, listeners, refusal: None });
    }
}

/// A signal that arrives while the files are being read must cause another reading.
async fn note_hangups(hangups: Rc<Notify>) {
    loop {
        platform::signal::wait_for_hangup().await;
        hangups.notify_one();
    }
}

struct Reload {
    platform: Platform,
    hangups: Rc<Notify>,
    files: CertificateFiles,
    listeners: Vec<ServerTls>,
    /// Why the files that were read last cannot be used.
    refusal: Option<Problem>,
}

impl Worker for Reload {
    fn name(&self) -> String {
        "gateway-certificate-reload".to_owned()
    }

    fn state(&self) -> String {
        format!("watching {}", self.files.cert.display())
    }

    async fn step(&mut self) -> StepResult {
        // The timeout and the signal both lead to a check.
        let _ = self.platform.clock().timeout(PERIOD, self.hangups.notified()).await;
        let CertificateFiles { cert, key, last_read } = &mut self.files;
        match read(&self.platform, cert, key).await {
            Ok(found) if found != *last_read => *last_read = found,
            Ok(_) => return self.refusal.clone().map_or(Ok(Next::Now), Err),
            Err(error) => {
                tracing::warn!(%error, "the certificate's files cannot be read; the one in use stays");
                return Err(
                    Problem::new("the certificate's files cannot be read", error, Duration::ZERO).without_backoff()
                );
            }
        }
        self.refusal = None;
        match self.listeners.iter().try_for_each(|tls| tls.renew(&last_read.0, &last_read.1)) {
            Ok(()) => tracing::info!(file = %cert.display(), "a renewed certificate is shown to clients"),
            // Certificate and key are often written one after the other: the next check finds both.
            Err(error) => {
                let why = with_cause(&error);
                tracing::warn!(file = %cert.display(), why, "the new certificate cannot be used; the old one stays");
                self.refusal =
                    Some(Problem::new("the new certificate cannot be used", why, Duration::ZERO).without_backoff());
            }
        }
        self.refusal.clone().map_or(Ok(Next::Now), Err)
    }
}

async fn read(platform: &Platform, cert: &Path, key: &Path) -> Result<Pem, NodeError> {
    let cert = cert.to_owned();
    let key = key.to_owned();
    platform.blocking_pool().run(move || Ok((named_file(&cert)?, named_file(&key)?))).await
}

fn named_file(path: &Path) -> Result<Vec<u8>, NodeError> {
    text_file::read_pem(path).map_err(|error| NodeError::new(format!("{}: {error}", path.display())))
}

fn with_cause(error: &TlsError) -> String {
    let cause = std::error::Error::source(error).map(|cause| format!(": {cause}")).unwrap_or_default();
    format!("{error}{cause}")
}
