//! The bounds on the locks and opens that the NFS clients of one account hold.

use proto::nfs::{LOCKS_OF_ACCOUNT_MAX, NfsAccountRow, NfsCaller, NfsClientRow};
use proto::nfs_opens::{NfsOpen, NfsOpenKey, OPENS_OF_ACCOUNT_MAX, OpenChange, OpenUpdate, RecordNfsOpens, Shares};
use proto::outcome::Registered;
use proto::rows::BucketKind;
use proto::tree::change::{Caller, Change, ChangeTree, Create, Dentry, SetLock};
use proto::tree::errno::Errno;
use proto::tree::rows::{Lock, LockKind};
use types::names::ROOT_ACCOUNT;

use super::*;

#[test]
fn an_account_at_its_limit_gets_another_lock_only_after_it_has_released_one() {
    let mut world = World::new();
    let tree =
        CreateBucket { name: "tree".into(), owner: "u".into(), kind: BucketKind::Tree.into(), ..Default::default() };
    let bucket = world.command(1, Body::CreateBucket(tree)).bucket.expect("a tree").id;
    let client = NfsClientRow { id: 1, account: ROOT_ACCOUNT.into(), ..NfsClientRow::default() };
    let holder = world.command(0, Body::RegisterNfsClient(client)).read::<Registered>().id;
    let nearly_full = NfsAccountRow { nfs_clients: 1, nfs_locks: LOCKS_OF_ACCOUNT_MAX - 1, nfs_opens: 0 };
    world
        .store
        .write(&vec![(keys::nfs::account(ROOT_ACCOUNT), Some(proto::encode(&nearly_full)))])
        .expect("a store in memory");
    let mut change = |change| {
        let caller = Caller { nfs: Some(NfsCaller { client: 1, generation: 0 }), ..Caller::default() };
        world.command(1, Body::ChangeTree(ChangeTree { bucket, caller, change: Some(change), ..ChangeTree::default() }))
    };
    let file =
        Create { at: Dentry::new(tree::inode::ROOT, "file"), mode: tree::mode::FILE | 0o644, ..Create::default() };
    let inode = change(Change::Create(file)).changed.expect("a file").attributes.inode;
    let mut set = |kind: LockKind, byte| {
        let lock = Lock { session: holder, kind: kind.into(), first: byte, last: byte, ..Lock::default() };
        change(Change::SetLock(SetLock { inode, lock })).refusal()
    };

    assert_eq!(set(LockKind::Exclusive, 0), None);
    assert_eq!(set(LockKind::Exclusive, 2), Some(Refusal::Tree(Errno::NoLocks)));
    assert_eq!(set(LockKind::Unlocked, 0), None);
    assert_eq!(set(LockKind::Exclusive, 2), None);
}

#[test]
fn an_account_at_its_limit_stores_another_open_only_after_it_has_closed_one() {
    let mut world = World::new();
    let client = NfsClientRow { id: 1, account: ROOT_ACCOUNT.into(), ..NfsClientRow::default() };
    let holder = world.command(0, Body::RegisterNfsClient(client)).read::<Registered>().id;
    let nearly_full = NfsAccountRow { nfs_clients: 1, nfs_locks: 0, nfs_opens: OPENS_OF_ACCOUNT_MAX - 1 };
    world
        .store
        .write(&vec![(keys::nfs::account(ROOT_ACCOUNT), Some(proto::encode(&nearly_full)))])
        .expect("a store in memory");
    let mut record = |change: OpenChange, inode| {
        let key = NfsOpenKey { inode, holder, ..NfsOpenKey::default() };
        let open = NfsOpen { key, client: 1, shares: Shares { access: 1, denied: 0 }, ..NfsOpen::default() };
        let updates = vec![OpenUpdate { open, change: change.into() }];
        world.command(0, Body::RecordNfsOpens(RecordNfsOpens { updates })).refusal()
    };

    assert_eq!(record(OpenChange::Confirm, 10), None);
    assert_eq!(record(OpenChange::Confirm, 11), Some(Refusal::Tree(Errno::NoLocks)));
    assert_eq!(record(OpenChange::Close, 10), None);
    assert_eq!(record(OpenChange::Confirm, 11), None);
}
