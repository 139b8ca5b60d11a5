//! AMQP 0-9-1 with RabbitMQ's publisher confirms. Messages are persistent and mandatory: one that reaches no queue is not published.
//!
//! A frame is its type (1 byte), its channel (2), the length of its payload (4), the payload and 0xCE. All numbers are big-endian.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes};
use s3_client::egress::Egress;
use tokio::io::BufReader;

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
        let mut channel = AmqpChannel { stream, route: route.clone(), sent_count: 0 };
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

    pub(crate) async fn publish(&mut self, messages: &[BrokerMessage]) -> BrokerResult {
        let mandatory = [1];
        let publish =
            PUBLISH.frame(&[&[0, 0], &short(&self.route.exchange), &short(&self.route.routing_key), &mandatory]);
        let mut frames = Vec::new();
        let mut awaited = BTreeSet::new();
        for BrokerMessage { body, .. } in messages {
            frames.extend(&publish);
            frames.extend(content_header(body.len()));
            body.as_bytes().chunks(BODY_PIECE_LEN).for_each(|piece| frames.extend(frame(BODY_FRAME, CHANNEL, piece)));
            self.sent_count += 1;
            awaited.insert(self.sent_count);
        }
        wire::send(&mut self.stream, &frames).await?;
        while !awaited.is_empty() {
            let mut ack = self.expect(ACK).await?;
            let confirmed = ack.try_get_u64()?;
            let includes_earlier = ack.try_get_u8()? & 1 != 0;
            awaited.retain(|number| *number > confirmed || *number < confirmed && !includes_earlier);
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
        // Without this capability RabbitMQ answers a wrong password only by closing the connection.
        let capabilities = long(&[&short("authentication_failure_close")[..], b"t\x01"].concat());
        let properties =
            long(&[&short("product")[..], b"S", &long(b"bixi"), &short("capabilities"), b"F", &capabilities].concat());
        let login = START.ok().frame(&[&properties, &short("PLAIN"), &long(plain_login.as_bytes()), &short("en_US")]);
        wire::send(&mut self.stream, &login).await?;
        let servers_limits = wire::take(&mut self.expect(TUNE).await?, 6)?;
        let no_heartbeats = [0, 0];
        wire::send(&mut self.stream, &TUNE.ok().frame(&[&servers_limits, &no_heartbeats])).await
    }

    async fn call(&mut self, method: MethodId, arguments: &[&[u8]]) -> BrokerResult {
        wire::send(&mut self.stream, &method.frame(arguments)).await?;
        self.expect(method.ok()).await.map(drop)
    }

    /// Returns the arguments of the server's next method, which must be the `wanted` one.
    async fn expect(&mut self, wanted: MethodId) -> BrokerResult<Bytes> {
        let mut arguments = self.next_method().await?;
        match (MethodId { class: arguments.try_get_u16()?, number: arguments.try_get_u16()? }) {
            method if method == wanted => Ok(arguments),
            RETURN => refused("no queue is bound for this exchange and routing key"),
            NACK => refused("a queue has not taken the message"),
            CLOSE | CLOSE_CHANNEL => {
                let _code = arguments.try_get_u16()?;
                let len = arguments.try_get_u8()?;
                refused(wire::take(&mut arguments, len.into())?)
            }
            _ => Err(BrokerError::Malformed),
        }
    }

    async fn next_method(&mut self) -> BrokerResult<Bytes> {
        loop {
            let mut head = wire::receive(&mut self.stream, 7).await?;
            let kind = head.try_get_u8()?;
            let _channel = head.try_get_u16()?;
            if kind != METHOD_FRAME && kind != HEARTBEAT_FRAME {
                return Err(BrokerError::Malformed);
            }
            let payload = wire::receive(&mut self.stream, head.try_get_u32()? as usize).await?;
            if wire::receive(&mut self.stream, 1).await?[..] != [FRAME_END] {
                return Err(BrokerError::Malformed);
            }
            if kind == METHOD_FRAME {
                return Ok(payload);
            }
        }
    }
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
