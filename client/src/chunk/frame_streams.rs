//! Lets consecutive reads of a compressed chunk share its stored bytes, which are read in whole cells.
//!
//! The frames of one read begin and end anywhere in a cell. Read by themselves, they cost a hard disk as many seeks as the plain bytes.

use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use platform::buffer::Buffer;
use proto::rows::Frames;
use tokio::sync::OnceCell;
use types::ids::ChunkId;

/// The stored bytes that are read at once.
pub(super) const WINDOW_LEN: u64 = 1 << 20;
/// So many streams are followed on each reactor. Each holds the windows of its last read, which are one or two.
const STREAMS_MAX: usize = 8;
/// A shorter read belongs to no stream. A stream may skip fewer bytes than these, such as the header of a volume's record.
const READ_LEN_MIN: u64 = 64 << 10;
/// After so many reads without another stream between them, so many windows are read ahead. Its callers read ahead by logical
/// bytes, which would keep only one disk busy. Several streams keep the disks busy by themselves.
const LONE_READS_MIN: u64 = 6;
const WINDOWS_AHEAD: u64 = 4;

/// The streams that were read last, the oldest first.
#[derive(Default)]
pub(super) struct FrameStreams(VecDeque<Stream>);

struct Stream {
    chunk: ChunkId,
    table_crc: u64,
    logical_end: u64,
    /// Its last reads between which no other stream was read.
    lone_reads: u64,
    /// Those of its last read, and those that are read ahead.
    windows: Vec<Rc<Window>>,
}

pub(super) struct Window {
    stored: Range<u64>,
    bytes: OnceCell<Bytes>,
}

impl FrameStreams {
    /// Notes a read. If it continues an earlier one, returns the windows that hold its `stored` bytes.
    pub(super) fn follow(
        &mut self,
        chunk: ChunkId,
        frames: Frames,
        logical: &Range<u64>,
        stored: &Range<u64>,
    ) -> Option<Vec<Rc<Window>>> {
        if logical.end - logical.start < READ_LEN_MIN {
            return None;
        }
        let is_continued = |stream: &Stream| {
            let gap = logical.start.checked_sub(stream.logical_end);
            stream.chunk == chunk && stream.table_crc == frames.table_crc && gap.is_some_and(|gap| gap < READ_LEN_MIN)
        };
        let lone_reads = self.0.back().filter(|last| is_continued(last)).map_or(0, |last| last.lone_reads + 1);
        let continued = self.0.iter().position(is_continued).and_then(|index| self.0.remove(index));
        let windows = continued.as_ref().map(|stream| {
            let indexes = stored.start / WINDOW_LEN..stored.end.div_ceil(WINDOW_LEN);
            Vec::from_iter(indexes.map(|index| stream.window_at(index * WINDOW_LEN, frames.stored_len)))
        });
        if self.0.len() == STREAMS_MAX {
            self.0.pop_front();
        }
        let mut kept = windows.clone().unwrap_or_default();
        kept.extend(
            continued.into_iter().flat_map(|stream| stream.windows).filter(|ahead| ahead.stored.start >= stored.end),
        );
        self.0.push_back(Stream {
            chunk,
            table_crc: frames.table_crc,
            logical_end: logical.end,
            lone_reads,
            windows: kept,
        });
        windows
    }

    /// Called after a read that got windows. Returns further ones of its stream, which the caller fills in the background.
    pub(super) fn read_ahead(&mut self, frames: Frames, stored: &Range<u64>) -> Vec<Rc<Window>> {
        let Some(mut stream) = self.0.pop_back_if(|stream| stream.lone_reads >= LONE_READS_MIN) else {
            return Vec::new();
        };
        let start = stream.windows.last().map_or(frames.stored_len, |last| last.stored.end);
        let starts =
            (start..frames.stored_len.min(stored.end + WINDOWS_AHEAD * WINDOW_LEN)).step_by(WINDOW_LEN as usize);
        let further = Vec::from_iter(starts.map(|start| stream.window_at(start, frames.stored_len)));
        stream.windows.extend(further.iter().cloned());
        // So only one stream at a time holds windows that it may never need.
        self.0.iter_mut().for_each(|other| other.windows.truncate(2));
        self.0.push_back(stream);
        further
    }
}

impl Window {
    pub(super) async fn fill(
        &self,
        read: impl AsyncFnOnce(Range<u64>) -> Result<Bytes, String>,
    ) -> Result<&Bytes, String> {
        self.bytes.get_or_try_init(|| read(self.stored.clone())).await
    }
}

impl Stream {
    fn window_at(&self, start: u64, stored_len: u64) -> Rc<Window> {
        let known = self.windows.iter().find(|window| window.stored.start == start).cloned();
        known.unwrap_or_else(|| {
            Rc::new(Window { stored: start..stored_len.min(start + WINDOW_LEN), bytes: OnceCell::new() })
        })
    }
}

/// The `stored` bytes out of their windows. Only those that no other read has filled, or is filling, are read.
pub(super) async fn read_windows(
    windows: &[Rc<Window>],
    stored: &Range<u64>,
    read: impl AsyncFn(Range<u64>) -> Result<Bytes, String>,
) -> Result<Bytes, String> {
    let filled = try_join_all(windows.iter().map(|window| window.fill(&read))).await?;
    let mut joined = Buffer::with_capacity((stored.end - stored.start) as usize);
    for (window, bytes) in windows.iter().zip(filled) {
        let from = stored.start.saturating_sub(window.stored.start) as usize;
        let to = (stored.end - window.stored.start).min(WINDOW_LEN) as usize;
        joined.extend_from_slice(bytes.get(from..to).ok_or("the frames end beyond the stored bytes")?);
    }
    Ok(joined.freeze())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::FutureExt;

    use super::*;

    const STORED_LEN: u64 = 3 * WINDOW_LEN + 500;
    const PIECE_LEN: u64 = STORED_LEN / 10;

    /// Reads tenths of chunks that have shrunk to a third. Returns how many came from windows, and how many windows were read.
    fn counts(reads: impl Iterator<Item = (u64, u64)>) -> (u64, u64) {
        let all = Bytes::from((0..=250).collect::<Vec<u8>>().repeat(STORED_LEN as usize / 250));
        let frames = Frames { stored_len: STORED_LEN, ..Frames::default() };
        let mut streams = FrameStreams::default();
        let mut shared = 0;
        let fills = Cell::new(0);
        for (chunk, piece) in reads {
            let bytes_of = |range: &Range<u64>| all.slice((chunk + range.start) as usize..(chunk + range.end) as usize);
            let stored = piece * PIECE_LEN..(piece + 1) * PIECE_LEN;
            let logical = 3 * stored.start..3 * stored.end;
            let Some(windows) = streams.follow(ChunkId(chunk), frames, &logical, &stored) else { continue };
            let read = async |range: Range<u64>| {
                assert!(range.end <= STORED_LEN);
                fills.update(|count| count + 1);
                Ok(bytes_of(&range))
            };
            assert!(read_windows(&windows, &stored, &read).now_or_never() == Some(Ok(bytes_of(&stored))));
            for window in streams.read_ahead(frames, &stored) {
                assert!(window.stored.start >= stored.end && window.fill(&read).now_or_never().is_some());
            }
            shared += 1;
        }
        (shared, fills.get())
    }

    #[test]
    fn streams_read_each_window_once_and_other_reads_none() {
        let side_by_side = |chunks: u64| counts((0..10).flat_map(|piece| (0..chunks).map(move |chunk| (chunk, piece))));
        assert_eq!([1, 8, 9].map(side_by_side), [(9, 4), (72, 32), (0, 0)]);
        assert_eq!(
            [6, 7].map(|count| counts((0..count).map(|piece| (1, piece)))),
            [(5, 2), (6, 4)],
            "a long one reads ahead"
        );
        assert_eq!(counts((0..10).rev().map(|piece| (1, piece))), (0, 0));
    }
}
