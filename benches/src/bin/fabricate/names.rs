//! Empty volumes and trees of the root account, which can be used like any others.

use proto::meta::CreateBucket;
use proto::operations::Body;
use proto::rows::BucketKind;
use proto::volume::CreateVolume;
use types::names::ROOT_ACCOUNT;
use types::redundancy::Redundancy;

use crate::Fallible;
use crate::commands::Commands;

pub fn add_volumes(commands: &mut Commands, count: u64) -> Fallible {
    let like = CreateVolume { size: 1 << 30, redundancy: Redundancy::Copies(3).into(), ..CreateVolume::default() };
    add(commands, count, |number| {
        Body::CreateVolume(CreateVolume { name: format!("volume{number:06}"), ..like.clone() })
    })
}

pub fn add_trees(commands: &mut Commands, count: u64) -> Fallible {
    let like = CreateBucket {
        owner: ROOT_ACCOUNT.into(),
        kind: BucketKind::Tree.into(),
        takes_any_partition: true,
        ..CreateBucket::default()
    };
    add(commands, count, |number| Body::CreateBucket(CreateBucket { name: format!("tree{number:06}"), ..like.clone() }))
}

fn add(commands: &mut Commands, count: u64, create: impl Fn(u64) -> Body) -> Fallible {
    (0..count).try_for_each(|number| commands.batch(|batch| batch.apply(create(number)).map(drop)))
}
