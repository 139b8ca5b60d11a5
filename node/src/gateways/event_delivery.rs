//! Delivers event notifications: a worker for each target takes events from its queue in the metadata, and acknowledges
//! them once the target has them. So each arrives at least once, and in order.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use admin_api::event_targets::{PutEventTarget, WORKER_PREFIX};
use brokers::wire::BrokerMessage;
use platform::clock::Instant;
use platform::tasks::TaskHandle;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::ask;
use proto::event::{AcknowledgeEvents, AskEvents, EventQueueRow, EventRow};
use proto::operations::Body;
use s3_gateway::config::Dialect;
use s3_gateway::event_targets;
use s3_gateway::gateway::Gateway;
use s3_gateway::protocol::event_message;
use types::ids::Partition;

use super::event_sink::{EventSink, SinkSettings};

/// How often an empty queue is looked at, and the first pause after a failure.
const POLL: Duration = Duration::from_millis(200);
/// The longest pause. It exceeds the leader's lease, so another gateway tries a target that this one cannot reach.
const BACKOFF_MAX: Duration = Duration::from_secs(20);
/// Deliveries are acknowledged, and the lease renewed, after this long at most.
const BATCH_TIME: Duration = Duration::from_secs(2);
/// How often a broker is tried while no event waits for it.
const PROBE_PERIOD: Duration = Duration::from_secs(30);
/// How soon a node follows a change of the stored targets.
const TARGETS_PERIOD: Duration = Duration::from_secs(3);

/// Starts the workers of the targets in this node's configuration, and one that follows the stored targets.
pub fn spawn(gateway: &Rc<Gateway>, configured: BTreeMap<String, SinkSettings>) {
    for (name, settings) in configured {
        Delivery::spawn(gateway, &name, gateway.config.notify_format(&name), settings, draw_consumer(gateway)).detach();
    }
    let stored = StoredTargets { gateway: gateway.clone(), consumer: draw_consumer(gateway), running: Vec::new() };
    gateway.platform.spawn_worker(stored).detach();
}

fn draw_consumer(gateway: &Gateway) -> u64 {
    gateway.platform.random().next_u64()
}

struct StoredTargets {
    gateway: Rc<Gateway>,
    /// The worker of a changed target takes over the lease of the one that it replaces.
    consumer: u64,
    running: Vec<RunningTarget>,
}

struct RunningTarget {
    target: PutEventTarget,
    worker: TaskHandle<()>,
}

impl Worker for StoredTargets {
    fn name(&self) -> String {
        "event-targets".into()
    }

    fn state(&self) -> String {
        format!("{} stored targets", self.running.len())
    }

    async fn step(&mut self) -> StepResult {
        let failed = |why: String| Problem::new("the targets for events were not read", why, TARGETS_PERIOD);
        let stored = event_targets::stored(&self.gateway).await.map_err(|error| failed(error.to_string()))?;
        self.running.extract_if(.., |running| !stored.contains(&running.target)).for_each(|old| old.worker.abort());
        for target in stored {
            if self.running.iter().all(|running| running.target != target) {
                let format = event_targets::format_of(&self.gateway, &target);
                let settings = SinkSettings::of_stored(&target).map_err(failed)?;
                let worker = Delivery::spawn(&self.gateway, &target.name, format, settings, self.consumer);
                self.running.push(RunningTarget { target, worker });
            }
        }
        Ok(Next::After(TARGETS_PERIOD))
    }
}

struct Delivery {
    gateway: Rc<Gateway>,
    format: Dialect,
    ask: AskEvents,
    sink: EventSink,
    queue: EventQueueRow,
    next_probe: Instant,
    failure: Option<FailedRound>,
}

struct FailedRound {
    why: String,
    /// The pause that has followed.
    pause: Duration,
}

impl Worker for Delivery {
    fn name(&self) -> String {
        format!("{WORKER_PREFIX}{}", self.ask.target)
    }

    fn state(&self) -> String {
        let EventQueueRow { first, next, dropped, .. } = self.queue;
        let failure = self.failure.as_ref().map(|failure| format!("; {}", failure.why)).unwrap_or_default();
        format!("{first} events delivered, {} waiting, {dropped} dropped{failure}", next - first)
    }

    async fn step(&mut self) -> StepResult {
        match (self.round().await, self.failure.take()) {
            (Ok(delivered), _) => Ok(Next::After(if delivered == 0 { POLL } else { Duration::from_millis(5) })),
            (Err(why), before) => {
                if before.is_none() {
                    tracing::warn!(name = self.ask.target, why, "events wait for their target");
                }
                // A short pause keeps the lease.
                let pause = before
                    .filter(|_| !self.sink.is_blocked())
                    .map_or(POLL, |before| (before.pause * 2).min(BACKOFF_MAX));
                let problem = Problem::new("events were not delivered", &why, pause).without_backoff();
                self.failure = Some(FailedRound { why, pause });
                Err(problem)
            }
        }
    }
}

impl Delivery {
    fn spawn(
        gateway: &Rc<Gateway>,
        name: &str,
        format: Dialect,
        settings: SinkSettings,
        consumer: u64,
    ) -> TaskHandle<()> {
        gateway.platform.spawn_worker(Delivery {
            gateway: gateway.clone(),
            format,
            ask: AskEvents { target: name.to_owned(), consumer, only_counts: false },
            sink: EventSink::new(gateway, settings),
            queue: EventQueueRow::default(),
            next_probe: gateway.platform.clock().now(),
            failure: None,
        })
    }

    /// Returns how many events were delivered.
    async fn round(&mut self) -> Result<usize, String> {
        self.sink.keep_alive().await;
        let view = self
            .gateway
            .objects
            .meta()
            .query(ask::Events(self.ask.clone()))
            .await
            .map_err(|error| error.to_string())?;
        let before = std::mem::replace(&mut self.queue, view.event_queue.unwrap_or_default());
        if !view.events.is_empty() {
            return self.deliver(&view.events).await;
        }
        let now = self.gateway.platform.clock().now();
        let is_empty = self.queue.first == self.queue.next;
        match &self.failure {
            // Another node has the lease now, and has delivered nothing either.
            Some(failure) if !is_empty && self.queue.first == before.first => Err(failure.why.clone()),
            failure if is_empty && (failure.is_some() || now >= self.next_probe) => {
                self.next_probe = now + PROBE_PERIOD;
                self.sink.probe().await.map(|()| 0)
            }
            _ => Ok(0),
        }
    }

    async fn deliver(&mut self, events: &[EventRow]) -> Result<usize, String> {
        let Gateway { platform, config, objects, .. } = &*self.gateway;
        let message = |event: &EventRow| BrokerMessage {
            key: format!("{}/{}", event.bucket.name, event.key),
            body: event_message::render(event, &config.region, self.format),
        };
        let deadline = platform.clock().now() + BATCH_TIME;
        self.next_probe = deadline + PROBE_PERIOD;
        let mut delivered = 0;
        let mut result = Ok(());
        while delivered < events.len() && result.is_ok() && platform.clock().now() < deadline {
            result = self.sink.deliver(events[delivered..].iter().map(message)).await.map(|count| delivered += count);
        }
        if let Some(last) = events[..delivered].last() {
            let body = Body::AcknowledgeEvents(AcknowledgeEvents {
                target: self.ask.target.clone(),
                before: last.sequence + 1,
            });
            objects.meta().command(Partition(0), body).await.map_err(|error| error.to_string())?;
        }
        // A target that has taken some events is only slow. If its error lasts, the next round meets it.
        if delivered > 0 { Ok(delivered) } else { result.map(|()| 0) }
    }
}
