//! An NBD client that costs next to nothing: the bench uses it so that it measures the server and not itself. Fixed
//! newstyle, simple replies, one connection with any number of requests in flight.

use block_gateway::nbd::wire::{INIT, OPTION, OPTION_REPLY, cmd, handshake, info, option, rep};
use platform::Platform;
use platform::net::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const BUFFER_LEN: usize = 1 << 20;
const REQUEST_MAGIC: u32 = 0x2560_9513;
const REPLY_MAGIC: u32 = 0x6744_6698;
const REPLY_LEN: usize = 16;
/// The longest accepted option reply, in bytes.
const ANSWER_MAX: u32 = 64 << 10;

/// The connection broke or the server violated the protocol.
#[derive(Debug, thiserror::Error)]
#[error("lost the connection of the bench: {0}")]
pub struct LeanNbdError(String);

impl From<std::io::Error> for LeanNbdError {
    fn from(error: std::io::Error) -> LeanNbdError {
        LeanNbdError(error.to_string())
    }
}

fn bad(text: impl Into<String>) -> LeanNbdError {
    LeanNbdError(text.into())
}

pub struct LeanNbd {
    stream: Stream,
    out: Vec<u8>,
    buffer: Vec<u8>,
    from: usize,
    upto: usize,
}

/// A reply, without its data.
#[derive(Clone, Copy, Debug)]
pub struct NbdReply {
    /// The number the request had.
    pub cookie: u64,
    /// The protocol's error, 0 = done.
    pub error: u32,
}

impl LeanNbd {
    /// Connects to `HOST:PORT` or `unix:PATH` and opens an export of at least `size_min` bytes. Fails if the connection
    /// fails, the export does not exist, or the server violates the protocol.
    pub async fn open(platform: &Platform, addr: &str, export: &str, size_min: u64) -> Result<LeanNbd, LeanNbdError> {
        let mut stream = platform.net().connect(addr).await.map_err(|error| bad(error.to_string()))?;
        if stream.read_u64().await? != INIT || stream.read_u64().await? != OPTION {
            return Err(bad("no NBD server, or an old one"));
        }
        let flags = stream.read_u16().await?;
        let flags = u32::from(flags & (handshake::FIXED_NEWSTYLE | handshake::NO_ZEROES));
        let mut hello = flags.to_be_bytes().to_vec();
        hello.extend_from_slice(&OPTION.to_be_bytes());
        hello.extend_from_slice(&option::GO.to_be_bytes());
        hello.extend_from_slice(&(export.len() as u32 + 6).to_be_bytes());
        hello.extend_from_slice(&(export.len() as u32).to_be_bytes());
        hello.extend_from_slice(export.as_bytes());
        hello.extend_from_slice(&0u16.to_be_bytes());
        stream.write_all(&hello).await?;
        let mut size = None;
        loop {
            let magic = stream.read_u64().await?;
            let asked = stream.read_u32().await?;
            let kind = stream.read_u32().await?;
            let len = stream.read_u32().await?;
            if magic != OPTION_REPLY || asked != option::GO || len > ANSWER_MAX {
                return Err(bad("an answer that is none"));
            }
            let mut data = vec![0; len as usize];
            stream.read_exact(&mut data).await?;
            match (kind, data.get(2..10)) {
                (rep::ACK, _) => break,
                (rep::INFO, Some(bytes)) if data[..2] == info::EXPORT.to_be_bytes() => {
                    size = bytes.try_into().ok().map(u64::from_be_bytes);
                }
                (rep::INFO, _) => {}
                _ => return Err(bad(format!("{export}: {}", String::from_utf8_lossy(&data)))),
            }
        }
        if size.is_none_or(|size| size < size_min) {
            return Err(bad(format!("{export} is not as large as what is to be measured")));
        }
        Ok(LeanNbd { stream, out: Vec::new(), buffer: vec![0; BUFFER_LEN], from: 0, upto: 0 })
    }

    /// Queues a read; it is sent with the next [`LeanNbd::answer`].
    pub fn read(&mut self, cookie: u64, offset: u64, len: u32) {
        self.request(cmd::READ, cookie, offset, len);
    }

    /// Queues a write; it is sent with the next [`LeanNbd::answer`].
    pub fn write(&mut self, cookie: u64, offset: u64, data: &[u8]) {
        self.request(cmd::WRITE, cookie, offset, data.len() as u32);
        self.out.extend_from_slice(data);
    }

    fn request(&mut self, command: u16, cookie: u64, offset: u64, len: u32) {
        self.out.extend_from_slice(&REQUEST_MAGIC.to_be_bytes());
        self.out.extend_from_slice(&0u16.to_be_bytes());
        self.out.extend_from_slice(&command.to_be_bytes());
        self.out.extend_from_slice(&cookie.to_be_bytes());
        self.out.extend_from_slice(&offset.to_be_bytes());
        self.out.extend_from_slice(&len.to_be_bytes());
    }

    /// Whether a response has come already.
    pub fn has_answer(&self) -> bool {
        self.upto - self.from >= REPLY_LEN
    }

    /// Sends the queued requests and reads the next reply. `data_len` returns the payload length of a successful reply.
    /// Fails if the connection breaks.
    pub async fn answer(&mut self, data_len: impl Fn(u64) -> usize) -> Result<NbdReply, LeanNbdError> {
        if !self.out.is_empty() {
            self.stream.write_all(&self.out).await?;
            self.out.clear();
        }
        while !self.has_answer() {
            self.fill().await?;
        }
        let head = &self.buffer[self.from..self.from + REPLY_LEN];
        let (magic, rest) = head.split_first_chunk::<4>().ok_or_else(|| bad("a short answer"))?;
        let (error, cookie) = rest.split_first_chunk::<4>().ok_or_else(|| bad("a short answer"))?;
        let cookie = u64::from_be_bytes(cookie.try_into().map_err(|_| bad("a short answer"))?);
        let answered = NbdReply { cookie, error: u32::from_be_bytes(*error) };
        if u32::from_be_bytes(*magic) != REPLY_MAGIC {
            return Err(bad("an answer that is none"));
        }
        self.from += REPLY_LEN;
        let mut left = if answered.error == 0 { data_len(cookie) } else { 0 };
        while left > 0 {
            if self.from == self.upto {
                self.fill().await?;
            }
            let part = left.min(self.upto - self.from);
            self.from += part;
            left -= part;
        }
        Ok(answered)
    }

    async fn fill(&mut self) -> Result<(), LeanNbdError> {
        self.buffer.copy_within(self.from..self.upto, 0);
        (self.from, self.upto) = (0, self.upto - self.from);
        match self.stream.read(&mut self.buffer[self.upto..]).await? {
            0 => Err(bad("the server has closed it")),
            len => {
                self.upto += len;
                Ok(())
            }
        }
    }

    /// Sends the disconnect request.
    pub async fn close(mut self) {
        self.request(cmd::DISC, 0, 0, 0);
        // If this fails, the server still sees the connection close.
        let _ = self.stream.write_all(&self.out).await;
    }
}
