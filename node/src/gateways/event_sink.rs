//! Where the events of one target go: a webhook, a broker or a file. No error quotes a URL, a password or a token.

use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use admin_api::event_targets::PutEventTarget;
use async_recursion::async_recursion as boxed;
use brokers::publisher::Publisher;
use brokers::settings::{BrokerLogin, BrokerSettings, protocol_of};
use brokers::wire::BrokerMessage;
use platform::tls::ClientTls;
use platform::{Platform, text_file};
use s3_client::egress::{Egress, Url};
use s3_gateway::config::NotifyTarget;
use s3_gateway::gateway::Gateway;

/// A target that has been checked.
pub struct SinkSettings {
    place: SinkPlace,
    /// Its own certificate authorities.
    tls: Option<ClientTls>,
}

enum SinkPlace {
    /// A webhook of the configuration file is bound by `outbound_allow`, which stands beside it there.
    Webhook {
        url: Url,
        token: Option<String>,
        needs_allowance: bool,
    },
    Broker(BrokerSettings),
    File(PathBuf),
}

pub enum EventSink {
    Webhook { egress: Egress, url: Url, headers: Vec<(String, String)> },
    Broker(Box<Publisher>),
    File(Platform, PathBuf),
}

/// `webhook`, `file`, or the protocol of a broker.
pub fn kind_of(place: &str) -> &'static str {
    protocol_of(place).unwrap_or(if place.contains("://") { "webhook" } else { "file" })
}

impl SinkSettings {
    /// Also reads the target's certificates, and creates its file.
    pub fn of_configured(target: &NotifyTarget) -> Result<SinkSettings, String> {
        let place = match (&target.webhook, &target.broker, &target.file) {
            (Some(url), None, None) => webhook(url, login_of(target), true)?,
            (None, Some(url), None) => SinkPlace::Broker(BrokerSettings::new(url, login_of(target))?),
            (None, None, Some(path)) => append(path, "").map(|()| SinkPlace::File(path.clone()))?,
            _ => return Err("it needs either a webhook or a file, or a broker".into()),
        };
        let pem = target.ca_file.as_deref().map(text_file::read_pem).transpose();
        SinkSettings::new(place, pem.map_err(|error| format!("ca_file: {error}"))?)
    }

    pub fn of_stored(target: &PutEventTarget) -> Result<SinkSettings, String> {
        let login =
            BrokerLogin { user: target.user.clone(), password: target.password.clone(), token: target.token.clone() };
        let place = match protocol_of(&target.url) {
            Some(_) => SinkPlace::Broker(BrokerSettings::new(&target.url, login)?),
            None if target.url.starts_with("http") => webhook(&target.url, login, false)?,
            None => {
                return Err("the URL begins with http, https, nats, nats+tls, amqp, amqps, kafka or kafka+tls".into());
            }
        };
        SinkSettings::new(place, target.ca_pem.clone().map(|pem| text_file::pem(pem.into_bytes())))
    }

    fn new(place: SinkPlace, pem: Option<Vec<u8>>) -> Result<SinkSettings, String> {
        if pem.is_some() && matches!(&place, SinkPlace::Broker(broker) if !broker.has_tls()) {
            return Err(
                "certificate authorities are given, but the URL has no TLS; use nats+tls, amqps or kafka+tls".into()
            );
        }
        let tls = pem.as_deref().map(ClientTls::with_roots_pem).transpose();
        Ok(SinkSettings { place, tls: tls.map_err(|error| format!("its certificate authorities: {error}"))? })
    }
}

pub fn login_of(target: &NotifyTarget) -> BrokerLogin {
    BrokerLogin { user: target.user.clone(), password: target.password.clone(), token: target.token.clone() }
}

impl EventSink {
    pub fn new(Gateway { platform, config, .. }: &Gateway, settings: SinkSettings) -> EventSink {
        let tls = settings.tls;
        match settings.place {
            SinkPlace::Webhook { url, token, needs_allowance } => {
                let mut headers = vec![("content-type".into(), "application/json".into())];
                headers.extend(token.map(|token| ("authorization".into(), format!("Bearer {}", token.trim()))));
                let egress = match needs_allowance {
                    true => config.egress_trusting(platform, tls),
                    false => config.operator_egress(platform, tls),
                };
                EventSink::Webhook { egress, url, headers }
            }
            SinkPlace::Broker(broker) => {
                EventSink::Broker(Box::new(Publisher::new(config.operator_egress(platform, tls), broker)))
            }
            SinkPlace::File(path) => EventSink::File(platform.clone(), path),
        }
    }

    /// Checks that a broker would take events. A webhook cannot be asked without sending it one.
    #[boxed(?Send)]
    pub async fn probe(&mut self) -> Result<(), String> {
        let EventSink::Broker(publisher) = self else { return Ok(()) };
        publisher.probe().await.map_err(|error| error.to_string())
    }

    /// Whether a broker has the last messages, and holds its answer back. Another node would send them again.
    pub(super) fn is_blocked(&self) -> bool {
        matches!(self, EventSink::Broker(publisher) if publisher.is_blocked())
    }

    /// Must be called every few seconds.
    pub(super) async fn keep_alive(&mut self) {
        if let EventSink::Broker(publisher) = self {
            publisher.keep_alive().await;
        }
    }

    /// Delivers at least the first message, and returns how many.
    pub(super) async fn deliver(
        &mut self,
        mut messages: impl ExactSizeIterator<Item = BrokerMessage>,
    ) -> Result<usize, String> {
        let line = |message: BrokerMessage| message.body + "\n";
        match self {
            EventSink::Broker(publisher) => publisher.publish(&mut messages).await.map_err(|error| error.to_string()),
            EventSink::File(platform, path) => {
                let path = path.clone();
                let count = messages.len();
                let lines: String = messages.map(line).collect();
                platform.blocking_pool().run(move || append(&path, &lines)).await.map(|()| count)
            }
            EventSink::Webhook { egress, url, headers } => {
                match egress.fetch("POST", url, headers, String::from_iter(messages.next().map(line)).into()).await {
                    Ok((status, _)) if status.is_success() => Ok(1),
                    Ok((status, _)) => Err(format!("the webhook answered {status}")),
                    Err(error) => Err(error.to_string()),
                }
            }
        }
    }
}

fn webhook(url: &str, login: BrokerLogin, needs_allowance: bool) -> Result<SinkPlace, String> {
    if login.user.is_some() || login.password.is_some() {
        return Err("a webhook takes a token, but no user or password".into());
    }
    if login.token.as_ref().is_some_and(|token| token.trim().contains(char::is_control)) {
        return Err("the token must be one line".into());
    }
    Ok(SinkPlace::Webhook {
        url: Url::parse(url).map_err(|error| error.to_string())?,
        token: login.token,
        needs_allowance,
    })
}

/// The file is opened each time, so that it can be rotated.
#[allow(clippy::disallowed_methods, reason = "an operator's file, outside the store")]
fn append(path: &Path, lines: &str) -> Result<(), String> {
    let file = std::fs::OpenOptions::new().create(true).append(true).mode(0o640).open(path);
    let written = file.and_then(|mut file| {
        file.write_all(lines.as_bytes())?;
        if file.metadata()?.is_file() { file.sync_data() } else { Ok(()) }
    });
    written.map_err(|error| format!("{}: {error}", path.display()))
}
