//! One connection to a broker of any kind, opened when it is needed and closed after an error.

use std::collections::BTreeSet;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use s3_client::egress::Egress;

use crate::amqp::AmqpChannel;
use crate::kafka::KafkaProducer;
use crate::nats::NatsConnection;
use crate::settings::{BrokerRoute, BrokerSettings};
use crate::wire::{BrokerError, BrokerMessage, BrokerResult};

const OPEN_TIMEOUT: Duration = Duration::from_secs(4);
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(8);
/// A batch ends after this many bytes. Kafka takes 1 MiB by default.
const BATCH_BYTES: usize = 256 << 10;

pub struct Publisher {
    egress: Egress,
    settings: BrokerSettings,
    open: Option<OpenBroker>,
    /// A failed batch is sent again whole. A broker that takes only its beginning would never get further, so after a failure batches
    /// begin with one message and double.
    batch_len_max: usize,
}

enum OpenBroker {
    Nats(Box<NatsConnection>),
    Amqp(Box<AmqpChannel>),
    Kafka(Box<KafkaProducer>),
}

impl Publisher {
    pub fn new(egress: Egress, settings: BrokerSettings) -> Publisher {
        Publisher { egress, settings, open: None, batch_len_max: 1 }
    }

    /// Checks that one of the servers accepts the credentials, and leaves no connection open.
    #[boxed(?Send)]
    pub async fn probe(&mut self) -> BrokerResult {
        let mut result = Ok(());
        for _ in 0..self.settings.servers.len() {
            self.close().await;
            result = self.connect().await.map(|open| self.open = Some(open));
            if result.is_ok() {
                break;
            }
        }
        self.close().await;
        result
    }

    /// Publishes some of the first messages, and returns how many, which is at least one if there is one. It takes at most 12 seconds.
    #[boxed(?Send)]
    pub async fn publish(&mut self, messages: &mut dyn Iterator<Item = BrokerMessage>) -> BrokerResult<usize> {
        let mut open = match self.open.take() {
            Some(open) => open,
            None => self.connect().await?,
        };
        let len_max = std::mem::replace(&mut self.batch_len_max, 1);
        let batch = first_batch(messages.take(len_max));
        let sending = async {
            match &mut open {
                OpenBroker::Nats(connection) => connection.publish(&batch).await.map(|()| batch.len()),
                OpenBroker::Amqp(channel) => channel.publish(&batch).await,
                OpenBroker::Kafka(producer) => producer.publish(&batch).await.map(|()| batch.len()),
            }
        };
        let sent = self.egress.platform().clock().timeout(PUBLISH_TIMEOUT, sending).await;
        let sent = sent.unwrap_or(Err(BrokerError::TimedOut));
        if let Ok(_) | Err(BrokerError::Blocked(_)) = sent {
            self.open = Some(open);
            self.batch_len_max = len_max.max(2 * sent.as_ref().unwrap_or(&0));
        } else {
            self.settings.servers.rotate_left(1);
        }
        sent
    }

    /// Whether the broker has raised an alarm. It may still store the messages of the last call, which the next call then does not send again.
    pub fn is_blocked(&self) -> bool {
        matches!(&self.open, Some(OpenBroker::Amqp(channel)) if channel.is_blocked())
    }

    /// Sends a heartbeat if one is due. A connection that does not take it is closed.
    #[boxed(?Send)]
    pub async fn keep_alive(&mut self) {
        if let Some(OpenBroker::Amqp(channel)) = &mut self.open
            && !matches!(self.egress.platform().clock().timeout(OPEN_TIMEOUT, channel.keep_alive()).await, Ok(Ok(())))
        {
            self.open = None;
        }
    }

    /// Tries one server. After a failure the next call tries the next one.
    async fn connect(&mut self) -> BrokerResult<OpenBroker> {
        let Publisher { egress, settings, .. } = &*self;
        let opening = async {
            Ok(match &settings.route {
                BrokerRoute::Nats(route) => {
                    OpenBroker::Nats(Box::new(NatsConnection::open(egress, settings, route).await?))
                }
                BrokerRoute::Amqp(route) => {
                    OpenBroker::Amqp(Box::new(AmqpChannel::open(egress, settings, route).await?))
                }
                BrokerRoute::Kafka(route) => {
                    OpenBroker::Kafka(Box::new(KafkaProducer::open(egress, settings, route).await?))
                }
            })
        };
        let opened = egress.platform().clock().timeout(OPEN_TIMEOUT, opening).await;
        opened.unwrap_or(Err(BrokerError::TimedOut)).inspect_err(|_| self.settings.servers.rotate_left(1))
    }

    /// RabbitMQ logs a warning for each connection that ends without a word.
    async fn close(&mut self) {
        if let Some(OpenBroker::Amqp(channel)) = self.open.take() {
            let _ = self.egress.platform().clock().timeout(OPEN_TIMEOUT, channel.close()).await;
        }
    }
}

/// A broker may refuse one message of a batch and take the next, so a batch has no key twice.
fn first_batch(messages: impl Iterator<Item = BrokerMessage>) -> Vec<BrokerMessage> {
    let mut keys = BTreeSet::new();
    let mut bytes = 0;
    let fits = |message: &BrokerMessage| {
        let has_room = bytes < BATCH_BYTES;
        bytes += message.key.len() + message.body.len();
        has_room && keys.insert(message.key.clone())
    };
    messages.take_while(fits).collect()
}

#[cfg(test)]
mod tests {
    use super::{BATCH_BYTES, BrokerMessage, first_batch};

    #[test]
    fn a_batch_ends_before_a_repeated_key_and_after_its_bytes() {
        let batch_len = |keys: &str, len| {
            first_batch(keys.chars().map(|key| BrokerMessage { key: key.into(), body: " ".repeat(len) })).len()
        };
        assert_eq!([batch_len("abcad", 1), batch_len("aab", 1), batch_len("abc", 2 * BATCH_BYTES)], [3, 1, 1]);
    }
}
