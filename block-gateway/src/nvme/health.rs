//! The SMART log page. Its counters are those of one controller, which begin when the host connects.

use super::command::Status;
use super::pdu::put;

const LEN: usize = 512;
/// The page counts data in thousands of blocks of 512 bytes, rounded up.
const DATA_UNIT: u64 = 512_000;

#[derive(Clone, Copy, Default)]
pub(super) struct Counters {
    bytes_read: u64,
    bytes_written: u64,
    reads: u64,
    writes: u64,
    unrecovered_reads: u64,
}

impl Counters {
    /// The counters after a command that was to write or read so many bytes.
    pub(super) fn after(mut self, status: Status, bytes_written: u64, bytes_read: u64) -> Counters {
        if status == Status::SUCCESS {
            self.bytes_written += bytes_written;
            self.bytes_read += bytes_read;
            self.writes += u64::from(bytes_written > 0);
            self.reads += u64::from(bytes_read > 0);
        }
        self.unrecovered_reads += u64::from(status == Status::UNRECOVERED_READ);
        self
    }

    /// A volume does not wear out, and has no temperature.
    pub(super) fn page(self) -> Vec<u8> {
        let mut page = vec![0; LEN];
        page[3] = 100; // available spare, in percent
        put(&mut page, 32, &self.bytes_read.div_ceil(DATA_UNIT).to_le_bytes());
        put(&mut page, 48, &self.bytes_written.div_ceil(DATA_UNIT).to_le_bytes());
        put(&mut page, 64, &self.reads.to_le_bytes());
        put(&mut page, 80, &self.writes.to_le_bytes());
        put(&mut page, 160, &self.unrecovered_reads.to_le_bytes());
        page
    }
}
