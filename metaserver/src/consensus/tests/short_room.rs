//! On a disk that fills up, the log gives its room to the data.

use platform::fault::DiskFault;

use super::NO_LOG;
use super::group::{SEGMENT_BYTES, story};

/// The current segment, and two for the five entries that are kept after a flush.
const SHORT_LOG_FILES: usize = 3;

#[test]
fn log_shrinks_when_room_is_short_and_stays_small() {
    story(NO_LOG, async |group| {
        let follower = group.roles().await.follower;
        group.crash(follower);
        group.flush_entries.set(1_000_000);
        group.start(follower).await;
        group.until_equal().await;
        group.write(100).await;
        group.sleep_ms(3000).await;
        assert!(
            group.log_files(follower).len() > 2 * SHORT_LOG_FILES,
            "with enough room the state is not flushed early"
        );

        for _ in 0..40 {
            // Data takes whatever room the last flush has made.
            group.disk_fault(follower, DiskFault::RoomFor(10 * SEGMENT_BYTES));
            group.sleep_ms(1500).await;
            assert!(group.log_files(follower).len() <= SHORT_LOG_FILES, "{:?}", group.log_files(follower));
            group.write(3).await;
        }
        group.disk_fault(follower, DiskFault::RoomFor(10 * SEGMENT_BYTES));
        group.sleep_ms(3000).await;
        let flushes = group.reached("state flushed");
        group.sleep_ms(5000).await;
        assert_eq!(group.reached("state flushed"), flushes, "a flush that frees nothing is left out");

        group.crash(follower);
        group.start(follower).await;
        group.until_equal().await;
    });
}
