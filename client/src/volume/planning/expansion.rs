//! Compacting a compressed chunk writes its live bytes uncompressed, which may take more room than it frees until they are
//! compressed again. This decides when a volume may do that in a pool that is short of room. No IO, no clock.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use platform::clock::Instant;
use proto::plans::WriteAdvice;

use crate::chunk::reader::SealedChunk;

/// After this long, the leader's advice allows for what was written.
const ADVICE_LAGS: Duration = Duration::from_secs(5);
/// Within this time, what was written is usually compressed, and its room is reported.
const ROOM_RETURNS: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(crate) struct Expansion {
    /// The compressed chunks that compaction has come to and has not emptied.
    compressed: BTreeMap<u64, SealedChunk>,
    /// When bytes were last expanded, and how many.
    recent: VecDeque<(Instant, u64)>,
}

impl Expansion {
    pub(crate) fn note_sealed(&mut self, chunk: u64, sealed: SealedChunk) {
        if sealed.stored_len < sealed.len {
            self.compressed.insert(chunk, sealed);
        }
    }

    /// Whether a chunk with so many `live` bytes must stay as it is for now. One that is merely short would free nothing.
    pub(crate) fn must_wait(&self, chunk: u64, live: u64, advice: WriteAdvice, now: Instant) -> bool {
        let Some(sealed) = self.growing(chunk, live, advice) else { return false };
        let unreported: u64 = self.recent.iter().filter(|(at, _)| now < *at + ADVICE_LAGS).map(|(_, len)| len).sum();
        live >= sealed.len - sealed.len / 8 || live + unreported > advice.expansion_bytes
    }

    pub(crate) fn note_emptied(&mut self, chunk: u64, live: u64, advice: WriteAdvice, now: Instant) {
        if self.growing(chunk, live, advice).is_some() {
            self.recent.retain(|(at, _)| now < *at + ADVICE_LAGS);
            self.recent.push_back((now, live));
        }
        self.compressed.remove(&chunk);
    }

    /// Whether bytes were expanded so lately that their compression may still make room for more.
    pub(crate) fn awaits_room(&self, now: Instant) -> bool {
        self.recent.back().is_some_and(|(at, _)| now < *at + ROOM_RETURNS)
    }

    fn growing(&self, chunk: u64, live: u64, advice: WriteAdvice) -> Option<&SealedChunk> {
        self.compressed.get(&chunk).filter(|sealed| advice.is_short_of_room && live >= sealed.stored_len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_in_a_short_pool_expands_no_more_at_a_time_than_the_leader_allows() {
        let mut expansion = Expansion::default();
        (1..=2).for_each(|chunk| expansion.note_sealed(chunk, SealedChunk { len: 80, stored_len: 20, stripe: 1 }));
        let short = |expansion_bytes| WriteAdvice { is_short_of_room: true, expansion_bytes, ..WriteAdvice::default() };
        let now = Instant(0);
        let cases = [(19, short(0)), (40, WriteAdvice::default()), (40, short(40)), (40, short(39)), (70, short(900))];
        assert_eq!(
            cases.map(|(live, advice)| expansion.must_wait(1, live, advice, now)),
            [false, false, false, true, true]
        );
        expansion.note_emptied(1, 40, short(60), now);
        assert_eq!([now, now + ADVICE_LAGS].map(|now| expansion.must_wait(2, 40, short(60), now)), [true, false]);
        assert_eq!([now, now + ROOM_RETURNS].map(|now| expansion.awaits_room(now)), [true, false]);
    }
}
