//! The scripted stories of whole nodes.

use simulator::membership::scripts;

#[test]
fn disk_whose_start_outlasts_the_time_of_silence_is_not_declared_lost() {
    let report = scripts::slow_start();
    assert!(report.violations.is_empty(), "{:#?}", report.story);
}

#[test]
fn forgetful_replica_rejoins_under_a_new_id_if_a_voter_is_dead() {
    let report = scripts::forgetful_replica_beside_a_dead_voter();
    assert!(report.violations.is_empty(), "{:#?}", report.story);
    assert!(report.reached.contains_key("recovering replica rejoins"));
}

#[test]
fn disks_of_a_node_that_was_off_for_too_long_are_taken_back() {
    let report = scripts::long_reboot();
    assert!(report.violations.is_empty(), "{:#?}", report.story);
    assert!(report.reached.contains_key("disk that was given up is taken back"));
}
