//! A client of NFS 4.1 with one call at a time. If a reply is late, it takes the address for moved, and sends the call to another node.
//! Its old connections stay open, so the first copy may still run. The network holds some calls back for seconds, and the address may move
//! back before the client has a new session.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use file_gateway::nfs::v4::opcode;
use file_gateway::nfs::v4::status::{Result, Status};
use platform::net::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::site::{NFS_PORT, NODES, Site};

const RPC_REPLY_HEADER_LEN: usize = 24;
/// The status, an empty tag and the number of results.
const COMPOUND_HEADER_LEN: usize = 12;
const RESULT_HEADER_LEN: usize = 8;
const SEQUENCE_RESULT_LEN: usize = RESULT_HEADER_LEN + 36;
const STATEID_LEN: usize = 16;
const WHOLE_FILE: [u32; 4] = [0, 0, u32::MAX, u32::MAX];
const EXCLUSIVE: u32 = 2;
const EXCLUSIVE_WAITING: u32 = 4;
const LAST_FRAGMENT: u32 = 1 << 31;

pub struct NfsClient {
    site: Rc<Site>,
    name: String,
    /// How long it waits for a reply.
    patience: Duration,
    node: &'static str,
    former_node: &'static str,
    stream: Option<Stream>,
    old_streams: Vec<Stream>,
    /// Its id, and the sequence number of its next CREATE_SESSION.
    identity: Option<(Bytes, u32)>,
    /// Its session, and the sequence number of its next call.
    session: Option<(Bytes, u32)>,
}

/// A handle with the stateid of an open or of a lock.
pub struct OpenFile {
    handle: Bytes,
    stateid: Bytes,
}

impl NfsClient {
    pub fn new(site: &Rc<Site>, name: String) -> NfsClient {
        let patience = site.draw.millis(400, 4000);
        let node = site.draw.pick::<&str>(&NODES);
        NfsClient {
            site: Rc::clone(site),
            name,
            patience,
            node,
            former_node: node,
            stream: None,
            old_streams: Vec::new(),
            identity: None,
            session: None,
        }
    }

    pub fn node(&self) -> &'static str {
        self.node
    }

    /// Opens a file in the root of an export for reading and writing, and makes it if it is missing.
    pub async fn open(&mut self, export: &str, name: &str) -> Result<OpenFile> {
        let root = words(&[opcode::PUTROOTFH]);
        let open = [
            words(&[opcode::OPEN, 0, 3, 0, 0, 0]),
            opaque(b"process"),
            words(&[1, 0, 0, 0, 0]),
            opaque(name.as_bytes()),
        ]
        .concat();
        let stateid = loop {
            match self.call(&[root.clone(), lookup(export), open.clone()]).await {
                Err(Status::GRACE) => _ = self.call(&[words(&[opcode::RECLAIM_COMPLETE, 0])]).await,
                opened => break opened?.slice(..STATEID_LEN),
            }
        };
        let handle = self.call(&[root, lookup(export), lookup(name), words(&[opcode::GETFH])]).await?.slice(4..);
        Ok(OpenFile { handle, stateid })
    }

    /// A call that is repeated may find its own work done.
    pub async fn close(&mut self, file: OpenFile) -> Result<()> {
        match self.call_on(&file, [&words(&[opcode::CLOSE, 0])[..], &file.stateid].concat()).await {
            Ok(_) | Err(Status::BAD_STATEID | Status::STALE) => Ok(()),
            Err(status) => Err(status),
        }
    }

    pub async fn remove(&mut self, export: &str, name: &str) -> Result<()> {
        let remove = [words(&[opcode::REMOVE]), opaque(name.as_bytes())].concat();
        match self.call(&[words(&[opcode::PUTROOTFH]), lookup(export), remove]).await {
            Ok(_) | Err(Status::NOENT) => Ok(()),
            Err(status) => Err(status),
        }
    }

    pub async fn lock(&mut self, file: &OpenFile) -> Result<OpenFile> {
        let kind = *self.site.draw.pick(&[EXCLUSIVE, EXCLUSIVE_WAITING]);
        let lock = [
            &words(&[opcode::LOCK, kind, 0])[..],
            &words(&WHOLE_FILE),
            &words(&[1, 0]),
            &file.stateid,
            &words(&[0; 3]),
            &opaque(b"process"),
        ]
        .concat();
        Ok(OpenFile { stateid: self.call_on(file, lock).await?, handle: file.handle.clone() })
    }

    pub async fn unlock(&mut self, locked: OpenFile) -> Result<()> {
        self.call_on(
            &locked,
            [&words(&[opcode::LOCKU, EXCLUSIVE, 0])[..], &locked.stateid, &words(&WHOLE_FILE)].concat(),
        )
        .await
        .map(drop)
    }

    /// The number at the start of a file; 0 if it is empty.
    pub async fn read(&mut self, file: &OpenFile) -> Result<u64> {
        let results =
            self.call_on(file, [&words(&[opcode::READ])[..], &file.stateid, &words(&[0, 0, 8])].concat()).await?;
        Ok(results.slice(8..).try_get_u64().unwrap_or(0))
    }

    pub async fn write(&mut self, file: &OpenFile, number: u64) -> Result<()> {
        self.call_on(
            file,
            [&words(&[opcode::WRITE])[..], &file.stateid, &words(&[0; 3]), &opaque(&number.to_be_bytes())].concat(),
        )
        .await
        .map(drop)
    }

    async fn call_on(&mut self, file: &OpenFile, operation: Vec<u8>) -> Result<Bytes> {
        self.call(&[[words(&[opcode::PUTFH]), opaque(&file.handle)].concat(), operation]).await
    }

    /// Returns the results of the last operation. Those before it must have none.
    async fn call(&mut self, operations: &[Vec<u8>]) -> Result<Bytes> {
        self.site.cluster.counts.operations.update(|count| count + 1);
        loop {
            let (session, number) = self.session().await?;
            let sequence = [&words(&[opcode::SEQUENCE])[..], &session, &words(&[number, 0, 0, 1])].concat();
            let (status, results) = self.exchange(&[&[sequence], operations].concat()).await;
            if results.len() >= SEQUENCE_RESULT_LEN {
                self.session = Some((session, number + 1));
            }
            match status {
                Status::OK => return Ok(results.slice(SEQUENCE_RESULT_LEN + operations.len() * RESULT_HEADER_LEN..)),
                Status::BADSESSION => {
                    self.session = None;
                    if self.site.draw.chance(0.3) {
                        self.move_to(self.former_node);
                    }
                }
                Status::DELAY => self.pause().await,
                _ => return Err(status),
            }
        }
    }

    async fn session(&mut self) -> Result<(Bytes, u32)> {
        loop {
            let limits = words(&[0, 1 << 16, 1 << 16, 4096, 8, 4, 0]);
            let operation = match (&self.session, &self.identity) {
                (Some(session), _) => return Ok(session.clone()),
                (None, None) => {
                    [words(&[opcode::EXCHANGE_ID, 0, 1]), opaque(self.name.as_bytes()), words(&[0; 3])].concat()
                }
                (None, Some((id, number))) => [
                    &words(&[opcode::CREATE_SESSION])[..],
                    id,
                    &words(&[*number, 0]),
                    &limits,
                    &limits,
                    &words(&[0, 0]),
                ]
                .concat(),
            };
            let (status, mut results) = self.exchange(&[operation]).await;
            results.advance(RESULT_HEADER_LEN);
            match (status, &mut self.identity) {
                (Status::OK, None) => self.identity = Some((results.split_to(8), results.get_u32())),
                (Status::OK, Some((_, number))) => {
                    *number += 1;
                    self.session = Some((results.split_to(16), 1));
                }
                (Status::STALE_CLIENTID | Status::SEQ_MISORDERED, _) => self.identity = None,
                (Status::DELAY, _) => self.pause().await,
                _ => return Err(status),
            }
        }
    }

    async fn exchange(&mut self, operations: &[Vec<u8>]) -> (Status, Bytes) {
        let as_root = [words(&[1]), opaque(&words(&[0; 5])), words(&[0, 0])].concat();
        let record =
            [words(&[1, 0, 2, 100_003, 4, 1]), as_root, words(&[0, 1, operations.len() as u32]), operations.concat()]
                .concat();
        let record = [words(&[LAST_FRAGMENT | record.len() as u32]), record].concat();
        let clock = self.site.driver.clock().clone();
        if self.site.draw.chance(0.02) {
            self.send_late(record.clone());
        }
        loop {
            if let Ok(Ok(reply)) =
                clock.timeout(self.patience * *self.site.draw.pick(&[1, 1, 1, 10]), self.send(&record)).await
            {
                return (Status(reply.clone().get_u32()), reply.slice(COMPOUND_HEADER_LEN..));
            }
            self.move_to(self.site.draw.pick::<&str>(&NODES));
            self.pause().await;
        }
    }

    /// The record reaches the present node after the client has gone on, most likely with another.
    fn send_late(&mut self, record: Vec<u8>) {
        let Some(mut stream) = self.stream.take() else { return };
        let site = Rc::clone(&self.site);
        self.site.driver.tasks().spawn(async move {
            site.sleep(site.draw.millis(100, 5000)).await;
            if stream.write_all(&record).await.is_ok() {
                let _ = stream.read_u32().await;
            }
        });
        self.move_to(self.site.draw.pick::<&str>(&NODES));
    }

    fn move_to(&mut self, node: &'static str) {
        self.old_streams.extend(self.stream.take());
        self.former_node = std::mem::replace(&mut self.node, node);
    }

    async fn send(&mut self, record: &[u8]) -> io::Result<Bytes> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            none => none.insert(
                self.site.driver.net().connect(&format!("{}:{NFS_PORT}", self.node)).await.map_err(io::Error::other)?,
            ),
        };
        stream.write_all(record).await?;
        let mut reply = vec![0; (stream.read_u32().await? & !LAST_FRAGMENT) as usize];
        stream.read_exact(&mut reply).await?;
        Ok(Bytes::from(reply).slice(RPC_REPLY_HEADER_LEN..))
    }

    async fn pause(&self) {
        self.site.sleep(self.site.draw.millis(1, 100)).await;
    }
}

fn lookup(name: &str) -> Vec<u8> {
    [words(&[opcode::LOOKUP]), opaque(name.as_bytes())].concat()
}

fn words(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_be_bytes()).collect()
}

fn opaque(bytes: &[u8]) -> Vec<u8> {
    [&words(&[bytes.len() as u32]), bytes, &[0; 3][..bytes.len().wrapping_neg() % 4]].concat()
}
