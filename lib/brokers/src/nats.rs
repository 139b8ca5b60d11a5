//! NATS's protocol of text lines. A PONG confirms all that was sent before its PING; a stream confirms each message by a reply.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;

use s3_client::egress::{Egress, HostPort};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};

use crate::settings::{BrokerLogin, BrokerSettings, NatsRoute};
use crate::wire::{self, ANSWER_LEN_MAX, BrokerError, BrokerMessage, BrokerResult, BrokerStream, refused};

/// A server that says nothing for this long may be waiting for TLS. It waits for two seconds.
const GREETING_WAIT: Duration = Duration::from_millis(500);

pub(crate) struct NatsConnection {
    stream: BrokerStream,
    route: NatsRoute,
    /// The beginning of the subjects to which a stream replies.
    inbox: String,
    sent_count: u64,
}

impl NatsConnection {
    pub(crate) async fn open(
        egress: &Egress,
        settings: &BrokerSettings,
        route: &NatsRoute,
    ) -> BrokerResult<NatsConnection> {
        let server = &settings.servers[0];
        let mut stream = BufReader::new(egress.open(server).await?);
        if settings.has_tls {
            stream = secure(egress, server, stream).await?;
        } else if read_greeting(&mut stream).await?["tls_required"] == true {
            return refused("it requires TLS, so the URL must begin with nats+tls://");
        }
        let BrokerLogin { user, password, token } = &settings.login;
        let options = json!({
            "name": "bixi", "verbose": false, "tls_required": settings.has_tls, "user": user, "pass": password, "auth_token": token,
            "headers": route.has_stream, "no_responders": route.has_stream,
        });
        let inbox = format!("_INBOX.{:016x}", egress.platform().random().next_u64());
        let subscription = if route.has_stream { format!("SUB {inbox}.* 1\r\n") } else { String::new() };
        let mut connection = NatsConnection { stream, route: route.clone(), inbox, sent_count: 0 };
        connection.exchange(format!("CONNECT {options}\r\n{subscription}"), BTreeSet::new()).await?;
        Ok(connection)
    }

    pub(crate) async fn publish(&mut self, messages: &[BrokerMessage]) -> BrokerResult {
        let mut commands = String::new();
        let mut replies = BTreeSet::new();
        for BrokerMessage { body, .. } in messages {
            self.sent_count += 1;
            commands.extend(["PUB ", &self.route.subject]);
            if self.route.has_stream {
                let reply = format!("{}.{}", self.inbox, self.sent_count);
                commands.extend([" ", &reply]);
                replies.insert(reply);
            }
            commands += &format!(" {}\r\n{body}\r\n", body.len());
        }
        self.exchange(commands, replies).await
    }

    /// Sends commands, and waits until the server has run them and a stream has replied to each of the `awaited` subjects.
    async fn exchange(&mut self, commands: String, mut awaited: BTreeSet<String>) -> BrokerResult {
        wire::send(&mut self.stream, (commands + "PING\r\n").as_bytes()).await?;
        let mut has_pong = false;
        while !has_pong || !awaited.is_empty() {
            let line = read_line(&mut self.stream).await?;
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["PONG"] => has_pong = true,
                ["PING"] => wire::send(&mut self.stream, b"PONG\r\n").await?,
                ["INFO" | "+OK", ..] => {}
                ["-ERR", ref reason @ ..] => return refused(reason.join(" ")),
                // The only reply with headers is the server's own "no responders".
                ["HMSG", ..] => return refused(format!("no stream stores the subject {}", self.route.subject)),
                ["MSG", subject, .., len] => {
                    let len: u32 = len.parse().map_err(|_| BrokerError::Malformed)?;
                    let reply = wire::receive(&mut self.stream, len as usize + "\r\n".len()).await?;
                    let reply: Value = serde_json::from_slice(&reply).unwrap_or_default();
                    if !reply["error"].is_null() {
                        return refused(reply["error"].to_string());
                    }
                    // A plain subscriber may reply too.
                    if reply["stream"].is_string() {
                        awaited.remove(subject);
                    }
                }
                _ => return Err(BrokerError::Malformed),
            }
        }
        Ok(())
    }
}

/// Usually the server greets before TLS begins. With its setting `handshake_first`, it greets afterwards.
async fn secure(egress: &Egress, server: &HostPort, mut plain: BrokerStream) -> BrokerResult<BrokerStream> {
    let clock = egress.platform().clock();
    if clock.timeout(GREETING_WAIT, plain.fill_buf()).await.is_err() {
        let failure = match egress.secure(plain.into_inner(), server).await.map(BufReader::new) {
            Ok(mut secured) => return read_greeting(&mut secured).await.map(|_| secured),
            Err(failure) => failure,
        };
        // The greeting may only have been late.
        plain = BufReader::new(egress.open(server).await?);
        if !matches!(clock.timeout(4 * GREETING_WAIT, plain.fill_buf()).await, Ok(Ok([_, ..]))) {
            return Err(failure.into());
        }
    }
    read_greeting(&mut plain).await?;
    Ok(BufReader::new(egress.secure(plain.into_inner(), server).await?))
}

async fn read_greeting(stream: &mut BrokerStream) -> BrokerResult<Value> {
    let line = read_line(stream).await?;
    line.strip_prefix("INFO ").and_then(|json| serde_json::from_str(json).ok()).ok_or(BrokerError::Malformed)
}

async fn read_line(stream: &mut BrokerStream) -> BrokerResult<String> {
    let mut line = Vec::new();
    stream.take(ANSWER_LEN_MAX as u64).read_until(b'\n', &mut line).await?;
    match line.last() {
        None => Err(BrokerError::Lost(ErrorKind::UnexpectedEof.into())),
        Some(b'\n') => Ok(String::from_utf8_lossy(&line).into_owned()),
        Some(_) => Err(BrokerError::Malformed),
    }
}
