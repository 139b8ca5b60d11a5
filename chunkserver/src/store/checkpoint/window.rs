//! Reading any bytes of a file that can only be read by whole blocks.

use std::rc::Rc;

use platform::buffer::{BLOCK, Buffer};
use platform::disk::{DiskError, File};

/// The part of a file that was read last.
pub struct FileWindow {
    file: Rc<File>,
    /// A read fetches at least so many bytes.
    read_ahead: u64,
    start: u64,
    bytes: Buffer,
    reads: u64,
}

impl FileWindow {
    /// For a few ranges that are far apart.
    pub fn exact(file: &Rc<File>) -> FileWindow {
        FileWindow { file: Rc::clone(file), read_ahead: 0, start: 0, bytes: Buffer::zeroed(0), reads: 0 }
    }

    /// For many ranges in ascending order.
    pub fn sequential(file: &Rc<File>) -> FileWindow {
        FileWindow { read_ahead: 1 << 20, ..FileWindow::exact(file) }
    }

    pub fn is_of(&self, file: &Rc<File>) -> bool {
        Rc::ptr_eq(&self.file, file)
    }

    /// Device reads so far.
    pub fn reads(&self) -> u64 {
        self.reads
    }

    /// `len` bytes at `offset`; fewer only at the end of the file. Both numbers may come from damaged bytes.
    pub async fn read(&mut self, offset: u64, len: u64) -> Result<&[u8], DiskError> {
        let held_end = self.start + self.bytes.len() as u64;
        if offset < self.start || offset.saturating_add(len) > held_end {
            let file_len = self.file.len().await?;
            if offset >= file_len {
                return Ok(&[]);
            }
            let start = offset - offset % BLOCK as u64;
            let end = offset.saturating_add(len.max(self.read_ahead)).min(file_len).next_multiple_of(BLOCK as u64);
            self.bytes = self.file.read_around_damage(start, (end - start) as usize).await?;
            (self.start, self.reads) = (start, self.reads + 1);
        }
        let rest = self.bytes.get((offset - self.start) as usize..).unwrap_or_default();
        Ok(&rest[..rest.len().min(len as usize)])
    }
}
