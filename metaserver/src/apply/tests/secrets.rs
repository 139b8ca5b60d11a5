//! Promises of apply about the rotation of the sealing key, and about the list of revoked hosts.

use proto::revoked_hosts::{KEYS_MAX, LISTED_MS, RevokeHosts, RevokedHostsRow, RevokedKey};
use proto::sealing::{
    AcceptExposure, CreateSealingKey, FormerKey, ReplaceSealingKey, ResealSecrets, RotationAttempt, SealingRow,
};

use super::*;

impl World {
    fn rotating(attempt: u64) -> World {
        let mut world = World::new();
        world.succeed(Body::CreateSealingKey(CreateSealingKey { wrapped_key: vec![1] }));
        world.succeed(Body::BeginRotation(RotationAttempt { attempt }));
        world
    }

    fn refuses(&mut self, body: Body) -> bool {
        self.command(0, body).refusal().is_some()
    }

    /// Returns the listed keys, or `None` if the command is refused.
    fn revoke_at(&self, clock_ms: u64, access_key: Option<&str>) -> Option<Vec<String>> {
        let body = Body::RevokeHosts(RevokeHosts { access_key: access_key.map(str::to_owned) });
        let outcome = self.run(&Command { now_ms: 5, clock_ms, body: Some(body), ..Command::default() });
        let row: RevokedHostsRow = self.stored(&keys::revoked_hosts());
        outcome.refusal().is_none().then(|| row.keys.into_iter().map(|key| key.access_key).collect())
    }
}

fn replacement(attempt: u64, generation: u64, former: &[u64]) -> Body {
    let former_keys =
        former.iter().map(|generation| FormerKey { generation: *generation, wrapped_key: vec![2] }).collect();
    Body::ReplaceSealingKey(ReplaceSealingKey { attempt, generation, wrapped_key: vec![3], former_keys })
}

#[test]
fn a_new_sealing_key_keeps_every_former_one() {
    let mut world = World::rotating(7);
    assert!(world.refuses(replacement(7, 1, &[])) && world.refuses(replacement(7, 0, &[0])));
    world.succeed(replacement(7, 1, &[0]));
    assert!(world.refuses(replacement(7, 2, &[0])) && world.refuses(replacement(7, 2, &[1])));
    world.succeed(replacement(7, 2, &[0, 1]));
    let row: SealingRow = world.stored(&keys::sealing());
    assert!(row.wrapped_keys().map(|(generation, _)| generation).eq(0..3) && row.has_old_secrets);
}

#[test]
fn only_the_last_command_that_has_begun_a_rotation_goes_on() {
    let mut world = World::rotating(7);
    world.succeed(Body::BeginRotation(RotationAttempt { attempt: 8 }));
    assert!(world.refuses(replacement(7, 1, &[0])) && world.refuses(Body::EndRotation(RotationAttempt { attempt: 7 })));
    world.succeed(replacement(8, 1, &[0]));
    assert!(world.refuses(Body::AcceptExposure(AcceptExposure { generation: 1 })), "the list is not final yet");
    world.succeed(Body::EndRotation(RotationAttempt { attempt: 8 }));
    assert!(
        world.refuses(replacement(8, 2, &[0, 1]))
            && world.refuses(Body::AcceptExposure(AcceptExposure { generation: 0 }))
    );
    world.succeed(Body::AcceptExposure(AcceptExposure { generation: 1 }));
    assert!(!world.stored::<SealingRow>(&keys::sealing()).tracks_exposure());
}

#[test]
fn a_late_page_of_an_older_generation_does_not_end_the_resealing() {
    let mut world = World::rotating(7);
    world.succeed(replacement(7, 1, &[0]));
    for (generation, has_old_secrets) in [(0, true), (1, false)] {
        world.succeed(Body::ResealSecrets(ResealSecrets { generation, is_last: true, ..ResealSecrets::default() }));
        assert_eq!(world.stored::<SealingRow>(&keys::sealing()).has_old_secrets, has_old_secrets);
    }
}

#[test]
fn a_key_stays_revoked_for_the_whole_period_after_it_was_last_listed() {
    let world = World::new();
    for (clock_ms, key) in [(1, "first"), (2, "second"), (100, "first")] {
        assert!(world.revoke_at(clock_ms, Some(key)).is_some());
    }
    assert_eq!(world.revoke_at(LISTED_MS + 1, None), Some(vec!["second".into(), "first".into()]));
    assert_eq!(world.revoke_at(LISTED_MS + 2, None), Some(vec!["first".into()]));
    assert_eq!(world.revoke_at(LISTED_MS + 100, None), Some(Vec::new()));
}

#[test]
fn a_full_list_refuses_another_key_and_drops_none() {
    let world = World::new();
    let listed = |number| RevokedKey { access_key: format!("key{number}"), until_clock_ms: LISTED_MS };
    let mut txn = Txn::new(&world.store);
    txn.put(
        keys::revoked_hosts(),
        &RevokedHostsRow { keys: (0..KEYS_MAX).map(listed).collect(), ..Default::default() },
    );
    world.store.write(&txn.into_batch()).expect("store is sound");
    assert_eq!(world.revoke_at(1, Some("another")), None);
    assert_eq!(world.revoke_at(1, Some("key0")).map(|keys| keys.len()), Some(KEYS_MAX));
}
