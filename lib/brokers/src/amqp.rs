//! AMQP 0-9-1 with RabbitMQ's publisher confirms. Messages are persistent and mandatory: one that reaches no queue is not published.
//!
//! During an alarm RabbitMQ stops reading, and stores what it was sent when the alarm ends. So a blocked connection is kept, and nothing is
//! sent twice on it. Heartbeats tell a broker that blocks from one that has gone.
//!
//! A frame is its type (1 byte), its channel (2), the length of its payload (4), the payload and 0xCE. All numbers are big-endian.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use platform::clock::{Clock, Instant};
use s3_client::egress::Egress;
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::settings::{AmqpRoute, BrokerSettings};
use crate::wire::{self, BrokerError, BrokerMessage, BrokerResult, BrokerStream, refused};

const METHOD_FRAME: u8 = 1;
const HEADER_FRAME: u8 = 2;
const BODY_FRAME: u8 = 3;
const HEARTBEAT_FRAME: u8 = 8;
const FRAME_END: u8 = 0xce;
/// This fits into the smallest frame that a server may ask for.
const BODY_PIECE_LEN: usize = 4000;
const CONNECTION_CLASS: u16 = 10;
const BASIC_CLASS: u16 = 60;
const CHANNEL: u16 = 1;
/// Each side takes the other for gone after twice this time without a frame.
const HEARTBEAT_S: u16 = 20;
const HEARTBEAT_PERIOD: Duration = Duration::from_secs(HEARTBEAT_S as u64 / 4);
const SILENCE_MAX: Duration = Duration::from_secs(HEARTBEAT_S as u64 * 2);
/// How long one call waits for a broker that blocks.
const BLOCKED_WAIT: Duration = Duration::from_secs(1);

/// A class and the number of a method in it.
#[derive(Clone, Copy, PartialEq, Eq)]
struct MethodId {
    class: u16,
    number: u16,
}

const START: MethodId = MethodId { class: CONNECTION_CLASS, number: 10 };
const TUNE: MethodId = MethodId { class: CONNECTION_CLASS, number: 30 };
const OPEN: MethodId = MethodId { class: CONNECTION_CLASS, number: 40 };
const CLOSE: MethodId = MethodId { class: CONNECTION_CLASS, number: 50 };
const BLOCKED: MethodId = MethodId { class: CONNECTION_CLASS, number: 60 };
const UNBLOCKED: MethodId = MethodId { class: CONNECTION_CLASS, number: 61 };
const OPEN_CHANNEL: MethodId = MethodId { class: 20, number: 10 };
const CLOSE_CHANNEL: MethodId = MethodId { class: 20, number: 40 };
const DECLARE_EXCHANGE: MethodId = MethodId { class: 40, number: 10 };
const PUBLISH: MethodId = MethodId { class: BASIC_CLASS, number: 40 };
const RETURN: MethodId = MethodId { class: BASIC_CLASS, number: 50 };
const ACK: MethodId = MethodId { class: BASIC_CLASS, number: 80 };
const NACK: MethodId = MethodId { class: BASIC_CLASS, number: 120 };
const SELECT_CONFIRMS: MethodId = MethodId { class: 85, number: 10 };

impl MethodId {
    /// The method that answers this one.
    fn ok(self) -> MethodId {
        MethodId { number: self.number + 1, ..self }
    }

    fn frame(self, arguments: &[&[u8]]) -> Vec<u8> {
        let channel = if self.class == CONNECTION_CLASS { 0 } else { CHANNEL };
        frame(
            METHOD_FRAME,
            channel,
            &[&self.class.to_be_bytes()[..], &self.number.to_be_bytes(), &arguments.concat()].concat(),
        )
    }
}

pub(crate) struct AmqpChannel {
    stream: BrokerStream,
    route: AmqpRoute,
    /// The server numbers the messages of a channel from 1.
    sent_count: u64,
    /// The last batch, until a caller has learnt that it is confirmed, and the numbers that still lack their confirmation.
    unreported: Vec<BrokerMessage>,
    awaited: BTreeSet<u64>,
    /// Why the broker blocks this connection, if it does.
    alarm: Option<String>,
    clock: Clock,
    last_heard: Instant,
    last_heartbeat: Instant,
}

/// A method from the server.
struct Received {
    method: MethodId,
    arguments: Bytes,
}

impl AmqpChannel {
    pub(crate) async fn open(
        egress: &Egress,
        settings: &BrokerSettings,
        route: &AmqpRoute,
    ) -> BrokerResult<AmqpChannel> {
        let server = &settings.servers[0];
        let plain = egress.open(server).await?;
        let stream = BufReader::new(if settings.has_tls { egress.secure(plain, server).await? } else { plain });
        let clock = egress.platform().clock();
        let mut channel = AmqpChannel {
            stream,
            route: route.clone(),
            sent_count: 0,
            unreported: Vec::new(),
            awaited: BTreeSet::new(),
            alarm: None,
            clock: clock.clone(),
            last_heard: clock.now(),
            last_heartbeat: clock.now(),
        };
        channel.sign_in(&settings.login.plain()).await?;
        let reserved = short("");
        channel.call(OPEN, &[&short(&route.virtual_host), &reserved, &[0]]).await?;
        channel.call(OPEN_CHANNEL, &[&reserved]).await?;
        if !route.exchange.is_empty() {
            let only_check = [1];
            channel
                .call(DECLARE_EXCHANGE, &[&[0, 0], &short(&route.exchange), &short("direct"), &only_check, &long(b"")])
                .await?;
        }
        channel.call(SELECT_CONFIRMS, &[&[0]]).await?;
        Ok(channel)
    }

    /// Returns how many of the first messages are confirmed. After [`BrokerError::Blocked`] it is called again with the same ones.
    pub(crate) async fn publish(&mut self, messages: &[BrokerMessage]) -> BrokerResult<usize> {
        self.await_confirmations().await?;
        let earlier = std::mem::take(&mut self.unreported);
        if let count @ 1.. = earlier.iter().zip(messages).take_while(|(sent, message)| sent == message).count() {
            return Ok(count);
        }
        while self.alarm.is_some() {
            self.receive().await?.map_or(Ok(()), |received| received.expect(UNBLOCKED).map(drop))?;
        }
        self.send(messages).await?;
        self.unreported = messages.to_vec();
        self.await_confirmations().await?;
        Ok(std::mem::take(&mut self.unreported).len())
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.alarm.is_some()
    }

    /// A broker that blocks reads no heartbeats, and expects none.
    pub(crate) async fn keep_alive(&mut self) -> BrokerResult {
        let now = self.clock.now();
        if self.alarm.is_none() && now >= self.last_heartbeat + HEARTBEAT_PERIOD {
            self.last_heartbeat = now;
            wire::send(&mut self.stream, &frame(HEARTBEAT_FRAME, 0, &[])).await?;
        }
        Ok(())
    }

    async fn send(&mut self, messages: &[BrokerMessage]) -> BrokerResult {
        let mandatory = [1];
        let publish =
            PUBLISH.frame(&[&[0, 0], &short(&self.route.exchange), &short(&self.route.routing_key), &mandatory]);
        let mut frames = Vec::new();
        for BrokerMessage { body, .. } in messages {
            frames.extend(&publish);
            frames.extend(content_header(body.len()));
            body.as_bytes().chunks(BODY_PIECE_LEN).for_each(|piece| frames.extend(frame(BODY_FRAME, CHANNEL, piece)));
            self.sent_count += 1;
            self.awaited.insert(self.sent_count);
        }
        wire::send(&mut self.stream, &frames).await
    }

    async fn await_confirmations(&mut self) -> BrokerResult {
        while !self.awaited.is_empty() {
            let mut ack = self.expect(ACK).await?;
            let confirmed = ack.try_get_u64()?;
            let includes_earlier = ack.try_get_u8()? & 1 != 0;
            self.awaited.retain(|number| *number > confirmed || *number < confirmed && !includes_earlier);
        }
        Ok(())
    }

    pub(crate) async fn close(mut self) -> BrokerResult {
        let success = 200u16.to_be_bytes();
        self.call(CLOSE, &[&success, &short(""), &[0; 4]]).await
    }

    async fn sign_in(&mut self, plain_login: &str) -> BrokerResult {
        wire::send(&mut self.stream, b"AMQP\x00\x00\x09\x01").await?;
        self.expect(START).await?;
        // Without these, RabbitMQ answers a wrong password only by closing the connection, and does not tell of an alarm.
        let capability = |name| [&short(name)[..], b"t\x01"].concat();
        let capabilities = long(&["authentication_failure_close", "connection.blocked"].map(capability).concat());
        let properties =
            long(&[&short("product")[..], b"S", &long(b"bixi"), &short("capabilities"), b"F", &capabilities].concat());
        let login = START.ok().frame(&[&properties, &short("PLAIN"), &long(plain_login.as_bytes()), &short("en_US")]);
        wire::send(&mut self.stream, &login).await?;
        let servers_limits = wire::take(&mut self.expect(TUNE).await?, 6)?;
        wire::send(&mut self.stream, &TUNE.ok().frame(&[&servers_limits, &HEARTBEAT_S.to_be_bytes()])).await
    }

    async fn call(&mut self, method: MethodId, arguments: &[&[u8]]) -> BrokerResult {
        wire::send(&mut self.stream, &method.frame(arguments)).await?;
        self.expect(method.ok()).await.map(drop)
    }

    /// Returns the arguments of the server's next method, which must be the `wanted` one.
    async fn expect(&mut self, wanted: MethodId) -> BrokerResult<Bytes> {
        loop {
            if let Some(received) = self.receive().await? {
                return received.expect(wanted);
            }
        }
    }

    /// Reads one frame. `None` for a heartbeat, and for the beginning or end of an alarm.
    async fn receive(&mut self) -> BrokerResult<Option<Received>> {
        if let Some(alarm) = &self.alarm
            && self.clock.timeout(BLOCKED_WAIT, self.stream.fill_buf()).await.is_err()
        {
            let is_gone = self.clock.now() > self.last_heard + SILENCE_MAX;
            return Err(if is_gone { BrokerError::TimedOut } else { BrokerError::Blocked(alarm.clone()) });
        }
        let mut head = wire::receive(&mut self.stream, 7).await?;
        let kind = head.try_get_u8()?;
        let _channel = head.try_get_u16()?;
        if kind != METHOD_FRAME && kind != HEARTBEAT_FRAME {
            return Err(BrokerError::Malformed);
        }
        let mut arguments = wire::receive(&mut self.stream, head.try_get_u32()? as usize).await?;
        if wire::receive(&mut self.stream, 1).await?[..] != [FRAME_END] {
            return Err(BrokerError::Malformed);
        }
        self.last_heard = self.clock.now();
        if kind == HEARTBEAT_FRAME {
            return Ok(None);
        }
        match (MethodId { class: arguments.try_get_u16()?, number: arguments.try_get_u16()? }) {
            BLOCKED => self.alarm = Some(wire::printable(&take_short(&mut arguments)?)),
            UNBLOCKED => self.alarm = None,
            method => return Ok(Some(Received { method, arguments })),
        }
        Ok(None)
    }
}

impl Received {
    fn expect(mut self, wanted: MethodId) -> BrokerResult<Bytes> {
        match self.method {
            method if method == wanted => Ok(self.arguments),
            RETURN => refused("no queue is bound for this exchange and routing key"),
            NACK => refused("a queue has not taken the message"),
            CLOSE | CLOSE_CHANNEL => {
                let _code = self.arguments.try_get_u16()?;
                refused(take_short(&mut self.arguments)?)
            }
            _ => Err(BrokerError::Malformed),
        }
    }
}

fn take_short(arguments: &mut Bytes) -> BrokerResult<Bytes> {
    let len = arguments.try_get_u8()?;
    wire::take(arguments, len.into())
}

fn content_header(body_len: usize) -> Vec<u8> {
    const HAS_TYPE_AND_DELIVERY_MODE: u16 = 0x9000;
    const PERSISTENT: u8 = 2;
    let mut header = Vec::new();
    header.put_u16(BASIC_CLASS);
    header.put_u16(0);
    header.put_u64(body_len as u64);
    header.put_u16(HAS_TYPE_AND_DELIVERY_MODE);
    header.extend(short("application/json"));
    header.put_u8(PERSISTENT);
    frame(HEADER_FRAME, CHANNEL, &header)
}

fn frame(kind: u8, channel: u16, payload: &[u8]) -> Vec<u8> {
    [&[kind][..], &channel.to_be_bytes(), &long(payload), &[FRAME_END]].concat()
}

fn short(text: &str) -> Vec<u8> {
    [&[u8::try_from(text.len()).expect("the settings bound all names")], text.as_bytes()].concat()
}

fn long(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}
