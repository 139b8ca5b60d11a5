//! Hashes a whole state in the background, on a small share of one core.

use platform::clock::Clock;

use super::StoreFault;
use super::row_hash::{OWN_ROWS, RowHash};
use super::view::FrozenView;

/// Bytes of rows that are hashed between two pauses.
const STEP_BYTES: usize = 4 << 20;
/// A pause takes this many times as long as the step before it: 2 % of a core, and of the disk's time.
const PAUSE_FACTOR: u32 = 49;

/// The hash over the replicated rows. Since it reads them all, it also finds latent corruption.
pub(crate) async fn paced_hash(view: FrozenView, clock: &Clock) -> Result<u64, StoreFault> {
    let mut from = Vec::new();
    let mut hash = RowHash::default();
    loop {
        let began = clock.now();
        let step = view.read(move |state| {
            let mut bytes = 0;
            let mut next = None;
            state.scan(&from, Some(OWN_ROWS), &mut |key, value| {
                match bytes < STEP_BYTES {
                    true => hash.add(key, value),
                    false => next = Some(key.to_vec()),
                }
                bytes += key.len() + value.len();
                next.is_none()
            })?;
            Ok((next, hash))
        });
        (from, hash) = match step.await? {
            (Some(next), hash) => (next, hash),
            (None, hash) => return Ok(hash.finish()),
        };
        clock.sleep(clock.now().saturating_since(began) * PAUSE_FACTOR).await;
    }
}

#[cfg(test)]
mod tests {
    use super::{FrozenView, RowHash, STEP_BYTES, paced_hash};
    use crate::store::StateStore;
    use crate::store::memory::MemoryStore;

    #[test]
    fn hash_in_steps_equals_the_hash_in_one_piece() {
        let store = StateStore::in_memory(MemoryStore::default());
        let mut whole = RowHash::default();
        for key in 0..5 {
            let value = vec![key; STEP_BYTES / 2];
            whole.add(&[key], &value);
            store.write(&vec![(vec![key], Some(value))]).expect("write");
        }
        let paced = platform::run(|platform| async move {
            paced_hash(FrozenView::of(&store, &platform).expect("view"), platform.clock()).await
        });
        assert_eq!(paced.expect("hash"), whole.finish());
    }
}
