//! The results of a COMPOUND, as they grow.

use bytes::Bytes;

use super::bitmap::Bitmap;
use super::opcode;
use super::status::{Result, Status};
use crate::nfs::xdr::Writer;

pub(super) struct Reply {
    /// An operation appends its results here, between [`Reply::begin`] and [`Reply::end`].
    pub out: Writer,
    count: u32,
    count_offset: usize,
    number: u32,
    results_offset: usize,
}

impl Reply {
    pub fn new(tag: &[u8], status: Status) -> Reply {
        let mut out = Writer(Vec::with_capacity(512));
        let count_offset = out.word(status.0).opaque(tag).0.len();
        out.word(0);
        Reply { out, count: 0, count_offset, number: 0, results_offset: 0 }
    }

    pub fn begin(&mut self, number: u32) -> &mut Writer {
        self.count += 1;
        self.number = number;
        self.out.replace_word(self.count_offset, self.count);
        self.results_offset = self.out.word(number).word(Status::OK.0).0.len();
        &mut self.out
    }

    /// Of the operations that fail, only a denied lock and SETATTR have results.
    pub fn end(&mut self, result: Result<()>) {
        let Err(status) = result else { return };
        self.out.replace_word(0, status.0);
        self.out.replace_word(self.results_offset - 4, status.0);
        if status != Status::DENIED {
            self.out.0.truncate(self.results_offset);
        }
        if self.number == opcode::SETATTR {
            Bitmap::default().encode(&mut self.out);
        }
    }

    pub fn fail(mut self, number: u32, status: Status) -> Bytes {
        self.begin(number);
        self.end(Err(status));
        self.finish()
    }

    pub fn finish(self) -> Bytes {
        self.out.0.into()
    }
}
