//! The handshake: what client and server agree on before the first request.
//!
//! Every length is validated before memory is allocated for it. An unknown option is refused without ending the
//! session.

use std::io;

use client::volume::VolumeError;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::wire::{self, Headers, export_flag, handshake, info, option, rep};
use crate::exports::{Exports, Opened, Restrictions};

/// The metadata context for allocation.
pub(super) const ALLOCATION: &str = "base:allocation";
/// Prefix of the metadata contexts for changes since a snapshot; the snapshot's name follows.
pub(super) const CHANGED_SINCE: &str = "bixi:changed-since/";
/// The most snapshot contexts in a default listing, and the most that a client may select.
const SNAPSHOTS_MAX: usize = 64;
/// An option longer than this is not even read and discarded: it ends the session.
const SKIP_MAX: u32 = 32 << 20;

pub(super) struct Agreed {
    pub export: Opened,
    pub terms: Terms,
}

/// The protocol options that were negotiated for the transmission phase.
pub(super) struct Terms {
    pub headers: Headers,
    /// The selected contexts. A context's id is its position here, counted from 1.
    pub contexts: Vec<String>,
}

struct Session<'a, S> {
    stream: &'a mut S,
    exports: &'a dyn Exports,
    only: Option<&'a str>,
    headers: Headers,
    greeted: Greeted,
    /// The export whose contexts were set.
    contexts_of: Option<String>,
    contexts: Vec<String>,
}

/// The client's flags from the initial exchange.
#[derive(Clone, Copy, Debug)]
pub(super) struct Greeted {
    no_zeroes: bool,
    /// Fixed newstyle: the client understands error replies and may ask for TLS.
    is_fixed: bool,
    /// What follows is inside TLS.
    is_tls: bool,
}

/// The initial exchange; `None`: the client has broken the protocol.
pub(super) async fn greet<S>(stream: &mut S) -> io::Result<Option<Greeted>>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    let mut hello = Vec::new();
    hello.extend_from_slice(&wire::INIT.to_be_bytes());
    hello.extend_from_slice(&wire::OPTION.to_be_bytes());
    hello.extend_from_slice(&(handshake::FIXED_NEWSTYLE | handshake::NO_ZEROES).to_be_bytes());
    stream.write_all(&hello).await?;
    stream.flush().await?;
    let flags = stream.read_u32().await?;
    if flags & !u32::from(handshake::FIXED_NEWSTYLE | handshake::NO_ZEROES) != 0 {
        return Ok(None);
    }
    let has = |flag: u16| flags & u32::from(flag) != 0;
    Ok(Some(Greeted { no_zeroes: has(handshake::NO_ZEROES), is_fixed: has(handshake::FIXED_NEWSTYLE), is_tls: false }))
}

/// Refuses options until STARTTLS, which it acknowledges; `None`: the client has ended the session, or has broken the
/// protocol. No earlier option applies inside TLS.
pub(super) async fn wait_for_tls<S>(stream: &mut S) -> io::Result<Option<Greeted>>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    let Some(greeted) = greet(stream).await?.filter(|greeted| greeted.is_fixed) else { return Ok(None) };
    loop {
        if stream.read_u64().await? != wire::OPTION {
            return Ok(None);
        }
        let option = stream.read_u32().await?;
        let len = stream.read_u32().await?;
        if len > SKIP_MAX {
            return Ok(None);
        }
        let mut rest = (&mut *stream).take(len.into());
        if tokio::io::copy(&mut rest, &mut tokio::io::sink()).await? < u64::from(len) {
            return Ok(None);
        }
        let (kind, text) = match option {
            // This option has no error reply, so disconnect.
            option::EXPORT_NAME => return Ok(None),
            option::STARTTLS if len > 0 => (rep::INVALID, "the option has no data"),
            option::ABORT | option::STARTTLS => (rep::ACK, ""),
            _ => (rep::TLS_REQD, "this server speaks TLS only: STARTTLS comes first"),
        };
        stream.write_all(&wire::option_reply(option, kind, text.as_bytes())).await?;
        stream.flush().await?;
        match (option, kind) {
            (option::STARTTLS, rep::ACK) => return Ok(Some(Greeted { is_tls: true, ..greeted })),
            (option::ABORT, rep::ACK) => return Ok(None),
            _ => {}
        }
    }
}

/// Runs option negotiation; `None`: the client has ended the session, or broken the protocol. With `only`, that export
/// is the only one. An empty name means the only one there is.
pub(super) async fn run<S>(
    stream: &mut S,
    greeted: Greeted,
    exports: &dyn Exports,
    only: Option<&str>,
) -> io::Result<Option<Agreed>>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    let mut session =
        Session { stream, exports, only, headers: Headers::Simple, greeted, contexts_of: None, contexts: Vec::new() };
    session.options().await
}

impl<S> Session<'_, S>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    async fn options(&mut self) -> io::Result<Option<Agreed>> {
        loop {
            if self.stream.read_u64().await? != wire::OPTION {
                return Ok(None);
            }
            let option = self.stream.read_u32().await?;
            let len = self.stream.read_u32().await?;
            if len > wire::OPTION_MAX {
                if len > SKIP_MAX || !self.skip(len).await? || option == option::EXPORT_NAME {
                    return Ok(None);
                }
                if option == option::SET_META_CONTEXT {
                    self.forget_contexts();
                }
                self.answer(option, rep::TOO_BIG, b"too much data for an option").await?;
                continue;
            }
            let mut data = vec![0; len as usize];
            self.stream.read_exact(&mut data).await?;
            match option {
                // Its reply cannot announce extended headers; such clients must use GO.
                option::EXPORT_NAME if self.headers == Headers::Extended => return Ok(None),
                option::EXPORT_NAME => return self.export_name(&data).await,
                option::ABORT => {
                    self.answer(option, rep::ACK, &[]).await?;
                    return Ok(None);
                }
                option::GO => {
                    if let Some(agreed) = self.info(option, &data).await? {
                        return Ok(Some(agreed));
                    }
                }
                option::INFO => _ = self.info(option, &data).await?,
                option::LIST => self.list(&data).await?,
                option::STRUCTURED_REPLY | option::EXTENDED_HEADERS => self.headers(option, &data).await?,
                option::LIST_META_CONTEXT | option::SET_META_CONTEXT => self.contexts(option, &data).await?,
                option::STARTTLS if !data.is_empty() => {
                    self.answer(option, rep::INVALID, b"the option has no data").await?;
                }
                option::STARTTLS if self.greeted.is_tls => {
                    self.answer(option, rep::INVALID, b"this is TLS already").await?;
                }
                option::STARTTLS => self.answer(option, rep::POLICY, b"this server has no TLS").await?,
                _ => self.answer(option, rep::UNSUP, b"unknown option").await?,
            }
        }
    }

    async fn answer(&mut self, option: u32, kind: u32, data: &[u8]) -> io::Result<()> {
        let refusal = (kind >= rep::UNSUP).then(|| text_of(data));
        let data = refusal.as_deref().map_or(data, str::as_bytes);
        self.stream.write_all(&wire::option_reply(option, kind, data)).await?;
        self.stream.flush().await
    }

    async fn skip(&mut self, len: u32) -> io::Result<bool> {
        let mut rest = (&mut *self.stream).take(len.into());
        Ok(tokio::io::copy(&mut rest, &mut tokio::io::sink()).await? == u64::from(len))
    }

    async fn list(&mut self, data: &[u8]) -> io::Result<()> {
        if !data.is_empty() {
            return self.answer(option::LIST, rep::INVALID, b"a list has no data").await;
        }
        let names = match self.only {
            Some(only) => Ok(vec![only.to_owned()]),
            None => self.exports.names().await,
        };
        let names = match names {
            Ok(names) => names,
            Err(error) => return self.answer(option::LIST, rep::SHUTDOWN, error.to_string().as_bytes()).await,
        };
        for name in names {
            let entry = [&(name.len() as u32).to_be_bytes()[..], name.as_bytes()].concat();
            self.answer(option::LIST, rep::SERVER, &entry).await?;
        }
        self.answer(option::LIST, rep::ACK, &[]).await
    }

    async fn headers(&mut self, option: u32, data: &[u8]) -> io::Result<()> {
        if !data.is_empty() {
            return self.answer(option, rep::INVALID, b"the option has no data").await;
        }
        match (option, self.headers) {
            (option::STRUCTURED_REPLY, Headers::Extended) => {
                self.answer(option, rep::EXT_HEADER_REQD, b"extended headers are agreed on").await
            }
            (option::STRUCTURED_REPLY, Headers::Structured) | (option::EXTENDED_HEADERS, Headers::Extended) => {
                self.answer(option, rep::INVALID, b"agreed on already").await
            }
            (option::STRUCTURED_REPLY, _) => {
                self.headers = Headers::Structured;
                self.answer(option, rep::ACK, &[]).await
            }
            _ => {
                self.headers = Headers::Extended;
                self.answer(option, rep::ACK, &[]).await
            }
        }
    }

    /// A new selection discards the previous contexts, even if it fails.
    fn forget_contexts(&mut self) {
        (self.contexts_of, self.contexts) = (None, Vec::new());
    }

    async fn contexts(&mut self, option: u32, data: &[u8]) -> io::Result<()> {
        if option == option::SET_META_CONTEXT {
            self.forget_contexts();
        }
        if self.headers == Headers::Simple && option == option::SET_META_CONTEXT {
            return self.answer(option, rep::INVALID, b"structured replies come first").await;
        }
        let Some((name, queries)) = wire::parse_contexts(data) else {
            return self.answer(option, rep::INVALID, b"lengths disagree").await;
        };
        if name.len() > wire::NAME_MAX {
            return self.answer(option, rep::TOO_BIG, b"name too long").await;
        }
        let name = match self.meant(name).await {
            Ok(name) => name,
            Err(error) => return self.answer(option, refusal(&error), error.to_string().as_bytes()).await,
        };
        if let Err(error) = self.exports.size_of(&name).await {
            return self.answer(option, refusal(&error), error.to_string().as_bytes()).await;
        }
        let is_listing = option == option::LIST_META_CONTEXT;
        let asks = |start: &str| queries.iter().any(|query| query.starts_with(start));
        let mut there = vec![ALLOCATION.to_owned()];
        if asks("bixi:") || is_listing && queries.is_empty() {
            match self.exports.snapshots_of(&name).await {
                Ok(names) => there.extend(names.iter().map(|snapshot| format!("{CHANGED_SINCE}{snapshot}"))),
                Err(error) => return self.answer(option, refusal(&error), error.to_string().as_bytes()).await,
            }
        }
        // A listing may ask for a whole namespace.
        let is_wanted = |context: &String| {
            queries.contains(context)
                || is_listing
                    && (queries.is_empty()
                        || queries.iter().any(|query| query.ends_with([':', '/']) && context.starts_with(query)))
        };
        there.retain(is_wanted);
        if there.len() > SNAPSHOTS_MAX + 1 {
            if !is_listing {
                return self.answer(option, rep::TOO_BIG, b"too many contexts").await;
            }
            // List only the newest snapshots and the bare prefix; a query for that prefix lists them all.
            if !queries.iter().any(|query| query == CHANGED_SINCE) {
                let first = usize::from(there[0] == ALLOCATION);
                there.drain(first..there.len() - SNAPSHOTS_MAX);
                there.push(CHANGED_SINCE.to_owned());
            }
        }
        for (place, context) in there.iter().enumerate() {
            let id = if is_listing { 0 } else { place as u32 + 1 };
            let entry = [&id.to_be_bytes()[..], context.as_bytes()].concat();
            self.answer(option, rep::META_CONTEXT, &entry).await?;
        }
        if !is_listing {
            (self.contexts_of, self.contexts) = (Some(name), there);
        }
        self.answer(option, rep::ACK, &[]).await
    }

    /// The export that a client means: without a name, the only one there is.
    async fn meant(&self, name: String) -> Result<String, VolumeError> {
        let all = match self.only {
            Some(only) => vec![only.to_owned()],
            None if name.is_empty() => self.exports.names().await?,
            None => return Ok(name),
        };
        match <[String; 1]>::try_from(all) {
            Ok([one]) if name.is_empty() || name == one => Ok(one),
            _ => Err(VolumeError::no_volume(&name)),
        }
    }

    /// `may_choose`: a block status request may name a subset of contexts, because some are or may still be selected.
    fn flags(&self, restrictions: Restrictions, may_choose: bool) -> u16 {
        use export_flag::*;
        let mut flags = HAS_FLAGS | SEND_FLUSH | SEND_FUA | SEND_CACHE;
        flags |= if restrictions.has_one_connection { 0 } else { CAN_MULTI_CONN };
        flags |= if restrictions.is_read_only { READ_ONLY } else { SEND_TRIM | SEND_WRITE_ZEROES | SEND_FAST_ZERO };
        if self.headers >= Headers::Structured {
            flags |= SEND_DF;
        }
        if self.headers == Headers::Extended && may_choose {
            flags |= BLOCK_STATUS_PAYLOAD;
        }
        flags
    }

    fn agreed(&mut self, name: &str, export: Opened) -> Agreed {
        let is_of_it = self.contexts_of.as_deref() == Some(name);
        let contexts = if is_of_it { std::mem::take(&mut self.contexts) } else { Vec::new() };
        Agreed { export, terms: Terms { headers: self.headers, contexts } }
    }

    /// INFO, and GO, which ends the handshake if the export can be opened.
    async fn info(&mut self, option: u32, data: &[u8]) -> io::Result<Option<Agreed>> {
        let Some((name, kinds)) = wire::parse_info(data) else {
            self.answer(option, rep::INVALID, b"lengths disagree").await?;
            return Ok(None);
        };
        if name.len() > wire::NAME_MAX {
            self.answer(option, rep::TOO_BIG, b"name too long").await?;
            return Ok(None);
        }
        let name = match self.meant(name).await {
            Ok(name) => name,
            Err(error) => {
                self.answer(option, refusal(&error), error.to_string().as_bytes()).await?;
                return Ok(None);
            }
        };
        let exports = self.exports;
        let had = async {
            let restrictions = exports.restrictions(&name).await?;
            match option {
                option::GO => exports.open(&name).await.map(|export| (export.size(), restrictions, Some(export))),
                _ => exports.size_of(&name).await.map(|size| (size, restrictions, None)),
            }
        };
        let (size, restrictions, export) = match had.await {
            Ok(had) => had,
            Err(error) => {
                self.answer(option, refusal(&error), error.to_string().as_bytes()).await?;
                return Ok(None);
            }
        };
        if kinds.contains(&info::NAME) {
            let entry = [&info::NAME.to_be_bytes()[..], name.as_bytes()].concat();
            self.answer(option, rep::INFO, &entry).await?;
        }
        let sizes = [wire::BLOCK_MIN, wire::BLOCK_BEST, wire::PAYLOAD_MAX as u32].map(u32::to_be_bytes).concat();
        self.answer(option, rep::INFO, &[&info::BLOCK_SIZE.to_be_bytes()[..], &sizes].concat()).await?;
        let has_contexts = self.contexts_of.as_ref() == Some(&name) && !self.contexts.is_empty();
        let flags = self.flags(restrictions, option == option::INFO || has_contexts);
        let export_info = [&info::EXPORT.to_be_bytes()[..], &size.to_be_bytes(), &flags.to_be_bytes()].concat();
        self.answer(option, rep::INFO, &export_info).await?;
        self.answer(option, rep::ACK, &[]).await?;
        Ok(export.map(|export| self.agreed(&name, export)))
    }

    /// EXPORT_NAME, the oldest option: it can be refused only by disconnecting.
    async fn export_name(&mut self, data: &[u8]) -> io::Result<Option<Agreed>> {
        let Ok(name) = std::str::from_utf8(data) else { return Ok(None) };
        let Ok(name) = self.meant(name.to_owned()).await else { return Ok(None) };
        let name = name.as_str();
        let exports = self.exports;
        let opening = async { Ok::<_, VolumeError>((exports.restrictions(name).await?, exports.open(name).await?)) };
        let (restrictions, export) = match opening.await {
            Ok(opened) => opened,
            Err(error) => {
                tracing::info!(export = types::export::public_part(name), %error, "a client was turned away");
                return Ok(None);
            }
        };
        let mut reply = export.size().to_be_bytes().to_vec();
        reply.extend_from_slice(&self.flags(restrictions, false).to_be_bytes());
        if !self.greeted.no_zeroes {
            reply.extend_from_slice(&[0; 124]);
        }
        self.stream.write_all(&reply).await?;
        self.stream.flush().await?;
        Ok(Some(self.agreed(name, export)))
    }
}

/// The text of a refusal, which may hold what the client sent, as the protocol wants it: without NUL, and not too long.
fn text_of(data: &[u8]) -> String {
    let mut text = String::from_utf8_lossy(data).replace('\0', "\u{fffd}");
    text.truncate(text.floor_char_boundary(wire::NAME_MAX));
    text
}

fn refusal(error: &VolumeError) -> u32 {
    match error {
        VolumeError::NotFound(_) => rep::UNKNOWN,
        VolumeError::Fenced(_) | VolumeError::Unavailable(_) => rep::SHUTDOWN,
        // For example, the volume is attached elsewhere, is encrypted with a key that this server lacks, or is damaged.
        _ => rep::POLICY,
    }
}
