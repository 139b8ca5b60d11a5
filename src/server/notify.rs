//! Delivers event notifications: a worker for each target takes events from its queue in the metadata, and acknowledges
//! them once the target has them. So each arrives at least once, and in order.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cli::failure::Failure;
use cli::input::addresses::host_and_port;
use client::meta::MetaClient;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::ask;
use proto::event::{AcknowledgeEvents, AskEvents, EventQueueRow, EventRow};
use proto::operations::Body;
use s3_client::egress::{Egress, Url};
use s3_gateway::config::{Config, Dialect, NotifyTarget};
use s3_gateway::protocol::event_message;
use types::ids::Partition;

/// How often an empty queue is looked at, and the first pause after a failure.
const POLL: Duration = Duration::from_millis(200);
/// The longest pause. It exceeds the leader's lease, so another gateway tries a target that this one cannot reach.
const BACKOFF_MAX: Duration = Duration::from_secs(20);
/// Deliveries are acknowledged, and the lease renewed, after this long at most.
const BATCH_TIME: Duration = Duration::from_secs(2);

enum EventSink {
    Webhook { url: Url, headers: Vec<(String, String)> },
    File(PathBuf),
}

/// The checked targets of this process, by name.
pub struct NotifyTargets(Vec<(String, EventSink)>);

impl NotifyTargets {
    /// Adds the `--notify` flags to the targets in `config`, and checks them all.
    pub fn load(flags: &[String], config: &mut Config) -> Result<NotifyTargets, Failure> {
        let mut places = BTreeMap::new();
        for flag in flags {
            let (name, place) =
                flag.split_once('=').ok_or_else(|| Failure::usage("--notify takes NAME=URL or NAME=FILE"))?;
            let refused = |why: &str| Failure::usage(format!("--notify {name}: {why}"));
            if places.insert(name, place).is_some_and(|other| other != place) {
                return Err(refused("it is given twice; give each target a name of its own"));
            }
            if place.trim().is_empty() || place.split('/').next().and_then(host_and_port).is_some() {
                return Err(refused("give a URL that begins with http:// or https://, or the path of a file"));
            }
            let target = config.notify.entry(name.to_owned()).or_default();
            let path = place.strip_prefix("file://").unwrap_or(place);
            (target.webhook, target.file) =
                if path.contains("://") { (Some(place.into()), None) } else { (None, Some(path.into())) };
        }
        let checked = config.notify.iter().map(|(name, target)| match sink(name, target) {
            Ok(sink) => Ok((name.clone(), sink)),
            Err(why) => Err(Failure::usage(format!("notification target {name:?}: {why}"))),
        });
        checked.collect::<Result<_, _>>().map(NotifyTargets)
    }

    pub fn spawn(self, meta: &MetaClient, config: &Config) {
        let platform = meta.platform();
        for (target, sink) in self.0 {
            let worker = Delivery {
                meta: meta.clone(),
                egress: config.egress(platform),
                region: config.region.clone(),
                format: config.notify_format(&target),
                ask: AskEvents { target, consumer: platform.random().next_u64() },
                sink,
                queue: EventQueueRow::default(),
                failure: None,
            };
            platform.spawn_worker(worker).detach();
        }
    }
}

fn sink(name: &str, target: &NotifyTarget) -> Result<EventSink, String> {
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) {
        return Err("a name consists of letters, digits, '-', '_' and '.'".into());
    }
    match (&target.webhook, &target.file) {
        (Some(url), None) => {
            let mut headers = vec![("content-type".into(), "application/json".into())];
            headers
                .extend(target.token.iter().map(|token| ("authorization".into(), format!("Bearer {}", token.trim()))));
            Ok(EventSink::Webhook { url: Url::parse(url).map_err(|error| error.to_string())?, headers })
        }
        (None, Some(path)) => append(path, "").map(|()| EventSink::File(path.clone())),
        _ => Err("it needs either a webhook or a file".into()),
    }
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

struct Delivery {
    meta: MetaClient,
    egress: Egress,
    region: String,
    format: Dialect,
    ask: AskEvents,
    sink: EventSink,
    queue: EventQueueRow,
    /// Why the last round failed, and the pause that followed.
    failure: Option<(String, Duration)>,
}

impl Worker for Delivery {
    fn name(&self) -> String {
        format!("notify-{}", self.ask.target)
    }

    fn state(&self) -> String {
        let EventQueueRow { first, next, dropped } = self.queue;
        let failure = self.failure.as_ref().map(|(why, _)| format!("; {why}")).unwrap_or_default();
        format!("{first} events delivered, {} waiting, {dropped} dropped{failure}", next - first)
    }

    async fn step(&mut self) -> StepResult {
        match (self.round().await, self.failure.take()) {
            (Ok(delivered), _) => Ok(Next::After(if delivered == 0 { POLL } else { Duration::from_millis(5) })),
            (Err(why), before) => {
                if before.is_none() {
                    tracing::warn!(name = self.ask.target, why, "events wait for their target");
                }
                let pause = before.map_or(POLL, |(_, pause)| (pause * 2).min(BACKOFF_MAX));
                let problem = Problem::new("events were not delivered", &why, pause).without_backoff();
                self.failure = Some((why, pause));
                Err(problem)
            }
        }
    }
}

impl Delivery {
    /// Returns how many events were delivered.
    async fn round(&mut self) -> Result<usize, String> {
        let view = self.meta.query(ask::Events(self.ask.clone())).await.map_err(|error| error.to_string())?;
        self.queue = view.event_queue.unwrap_or_default();
        let clock = self.meta.platform().clock();
        let deadline = clock.now() + BATCH_TIME;
        let mut delivered = 0;
        let mut result = Ok(());
        while delivered < view.events.len() && result.is_ok() && clock.now() < deadline {
            result = self.deliver(&view.events[delivered..]).await.map(|count| delivered += count);
        }
        if let Some(last) = view.events[..delivered].last() {
            let body = Body::AcknowledgeEvents(AcknowledgeEvents {
                target: self.ask.target.clone(),
                before: last.sequence + 1,
            });
            self.meta.command(Partition(0), body).await.map_err(|error| error.to_string())?;
        }
        result.map(|()| delivered)
    }

    /// Delivers at least the first event; returns how many.
    async fn deliver(&self, events: &[EventRow]) -> Result<usize, String> {
        let message = |event| event_message::render(event, &self.region, self.format) + "\n";
        match &self.sink {
            EventSink::File(path) => {
                let path = path.clone();
                let lines = events.iter().map(message).collect::<String>();
                self.meta.platform().blocking_pool().run(move || append(&path, &lines)).await.map(|()| events.len())
            }
            EventSink::Webhook { url, headers } => {
                match self.egress.fetch("POST", url, headers, message(&events[0]).into()).await {
                    Ok((status, _)) if status.is_success() => Ok(1),
                    Ok((status, _)) => Err(format!("the webhook answered {status}")),
                    Err(error) => Err(error.to_string()),
                }
            }
        }
    }
}
