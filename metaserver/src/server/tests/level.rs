//! Versions are mixed: what waits until the feature level is raised, and when it can be.

use proto::level;
use proto::members::{RaiseLevel, SetRedundancy};
use proto::operations::Body;
use proto::plans::{DiskReport, Heartbeat};
use proto::rows::RedundancyRow;
use proto::service::code;
use types::redundancy::Redundancy;

use super::story;
use crate::server::requests::heartbeat;

#[test]
fn level_is_raised_only_when_every_node_knows_it() {
    story(|world| async move {
        assert_eq!(world.server.level(), level::FIRST);
        let set = || Body::SetRedundancy(SetRedundancy { redundancy: RedundancyRow::from(Redundancy::Copies(1)) });
        let raise = |level| Body::RaiseLevel(RaiseLevel { level });
        assert_eq!(world.asked(4, set()).await, Err(code::CONFLICT), "a program of the first level would not know it");
        assert_eq!(world.asked(5, raise(level::CURRENT + 1)).await, Err(code::CONFLICT));
        // The disks' processes say nothing of levels: they are older.
        assert_eq!(world.asked(6, raise(level::CURRENT)).await, Err(code::CONFLICT));
        assert_eq!(world.server.level(), level::FIRST);
        let report = |disk| DiskReport {
            disk,
            total_bytes: 1 << 40,
            available_bytes: 1 << 40,
            failed: false,
            level: level::CURRENT,
            filesystem: 0,
            free_slot_bytes: 0,
            reserve: None,
        };
        let beat = Heartbeat { disks: vec![report(1), report(2)], ..Heartbeat::default() };
        assert_eq!(heartbeat::receive(world.server.context(), beat).await.expect("heartbeat").level, level::FIRST);
        for (sequence, next) in (7..).zip(level::FIRST + 1..=level::CURRENT) {
            assert_eq!(world.asked(sequence, raise(next)).await, Ok(None), "one after the other");
        }
        assert_eq!(world.server.level(), level::CURRENT);
        assert_eq!(world.asked(7 + level::CURRENT, set()).await, Ok(None));
    });
}
