//! A Kafka producer. A message's key chooses its partition, and all replicas that are in sync must have it.
//!
//! It asks for the partitions again after some seconds. When a leader changes sooner, a request fails, and the caller opens a new producer.

pub mod messages;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf, Bytes};
use crypto::hash::hex_encode;
use crypto::scram::{Scram, ScramHash};
use platform::clock::Instant;
use s3_client::egress::{Egress, HostPort};
use tokio::io::BufReader;

use self::messages::{ByPartition, KafkaRequest};
use crate::settings::{BrokerSettings, KafkaRoute};
use crate::wire::{self, BrokerError, BrokerMessage, BrokerResult, BrokerStream, refused};

const PARTITIONS_KEPT: Duration = Duration::from_secs(10);

pub(crate) struct KafkaProducer {
    egress: Egress,
    settings: BrokerSettings,
    route: KafkaRoute,
    leaders: BTreeMap<i32, Option<HostPort>>,
    leaders_learnt: Instant,
    connections: BTreeMap<HostPort, KafkaConnection>,
}

struct KafkaConnection {
    stream: BrokerStream,
    correlation_id: i32,
}

impl KafkaProducer {
    pub(crate) async fn open(
        egress: &Egress,
        settings: &BrokerSettings,
        route: &KafkaRoute,
    ) -> BrokerResult<KafkaProducer> {
        let mut producer = KafkaProducer {
            egress: egress.clone(),
            settings: settings.clone(),
            route: route.clone(),
            leaders: BTreeMap::new(),
            leaders_learnt: egress.platform().clock().now(),
            connections: BTreeMap::new(),
        };
        producer.learn_leaders().await?;
        Ok(producer)
    }

    async fn learn_leaders(&mut self) -> BrokerResult {
        let server = self.settings.servers[0].clone();
        self.leaders = messages::read_metadata(self.call(&server, KafkaRequest::metadata(&self.route.topic)).await?)?;
        self.leaders_learnt = self.egress.platform().clock().now();
        Ok(())
    }

    pub(crate) async fn publish(&mut self, batch: &[BrokerMessage]) -> BrokerResult {
        if self.egress.platform().clock().now() > self.leaders_learnt + PARTITIONS_KEPT {
            self.learn_leaders().await?;
        }
        let mut by_leader: BTreeMap<HostPort, ByPartition<'_>> = BTreeMap::new();
        for message in batch {
            let partition = messages::partition_of(message.key.as_bytes(), self.leaders.len());
            let Some(Some(leader)) = self.leaders.get(&partition) else {
                return refused(format!("partition {partition} has no leader"));
            };
            by_leader.entry(leader.clone()).or_default().entry(partition).or_default().push(message);
        }
        for (leader, partitions) in by_leader {
            let request =
                KafkaRequest::produce(&self.route.topic, &partitions, self.egress.platform().clock().unix_ms());
            if !messages::read_produced(self.call(&leader, request).await?)?.iter().eq(partitions.keys()) {
                return Err(BrokerError::Malformed);
            }
        }
        Ok(())
    }

    async fn call(&mut self, broker: &HostPort, request: KafkaRequest) -> BrokerResult<Bytes> {
        let mut connection = match self.connections.remove(broker) {
            Some(connection) => connection,
            None => self.connect(broker).await?,
        };
        let answer = connection.call(request).await?;
        self.connections.insert(broker.clone(), connection);
        Ok(answer)
    }

    async fn connect(&self, broker: &HostPort) -> BrokerResult<KafkaConnection> {
        let plain = self.egress.open(broker).await?;
        let stream = if self.settings.has_tls { self.egress.secure(plain, broker).await? } else { plain };
        let mut connection = KafkaConnection { stream: BufReader::new(stream), correlation_id: 0 };
        self.sign_in(&mut connection).await.map(|()| connection)
    }

    async fn sign_in(&self, connection: &mut KafkaConnection) -> BrokerResult {
        let login = &self.settings.login;
        let Some((user, password)) = login.user.as_ref().zip(login.password.as_ref()) else { return Ok(()) };
        let mechanism = match self.route.scram {
            None => "PLAIN",
            Some(ScramHash::Sha256) => "SCRAM-SHA-256",
            Some(ScramHash::Sha512) => "SCRAM-SHA-512",
        };
        messages::check_code(connection.call(KafkaRequest::sasl_handshake(mechanism)).await?.try_get_i16()?)?;
        let Some(hash) = self.route.scram else { return connection.authenticate(&login.plain()).await.map(drop) };
        let mut random = [0; 16];
        self.egress.platform().random().fill(&mut random);
        let scram = Scram { hash, user, password, nonce: &hex_encode(&random) };
        let proof =
            scram.prove(&connection.authenticate(&scram.first_message()).await?).ok_or(BrokerError::Malformed)?;
        if connection.authenticate(&proof.message).await? != proof.expected_answer {
            return refused("it has not proved that it knows the password");
        }
        Ok(())
    }
}

impl KafkaConnection {
    async fn authenticate(&mut self, message: &str) -> BrokerResult<String> {
        messages::read_authenticated(self.call(KafkaRequest::sasl_authenticate(message)).await?)
    }

    async fn call(&mut self, request: KafkaRequest) -> BrokerResult<Bytes> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        wire::send(&mut self.stream, &request.encode(self.correlation_id)).await?;
        let len = wire::receive(&mut self.stream, 4).await?.try_get_u32()?;
        let mut answer = wire::receive(&mut self.stream, len as usize).await?;
        if answer.try_get_i32()? == self.correlation_id { Ok(answer) } else { Err(BrokerError::Malformed) }
    }
}
