//! Groups of volumes. A group has no row: it consists of the volumes whose rows name it.
//!
//! Invariants, from [`level::GROUPS_OF_ONE_ACCOUNT`] on: a group has at most [`GROUP_MAX`] volumes, all of its own account. A
//! volume in the trash names a group only if no group of that name was made or ended since. A standby's copies are in the
//! groups that the primary describes.

use proto::keys::{self, table};
use proto::level;
use proto::refusal::Refusal;
use proto::snapshot_request::{GROUP_MAX, SetVolumeGroup};
use proto::volume::VolumeRow;
use types::volume::{VolumeName, account_of, split_account};

use super::context::{Applied, Env, refuse};
use super::indexes;
use super::txn::{ROWS_AT_ONCE, Row, Txn};
use super::volume_rows::save;

/// Makes a group, or ends it if the command names no volume.
pub(super) fn set(txn: &mut Txn<'_>, env: &Env, SetVolumeGroup { group, volumes }: &SetVolumeGroup) -> Applied {
    if let Err(error) = VolumeName::new(split_account(group).1) {
        return refuse(Refusal::Malformed, error.to_string().replacen("volume name", "group name", 1));
    }
    let members = indexes::VOLUMES_OF_GROUP.find(txn, group)?;
    match (members.is_empty(), volumes.len()) {
        (true, 0) => return refuse(Refusal::NoVolume, format!("there is no group {group}")),
        (false, 1..) => return refuse(Refusal::Exists, format!("there is a group {group}")),
        (_, count) if count > GROUP_MAX => {
            return refuse(Refusal::Malformed, format!("a group has at most {GROUP_MAX} volumes"));
        }
        _ => {}
    }
    for row in members {
        save(txn, env, &mut VolumeRow { group: String::new(), ..row });
    }
    if env.level >= level::GROUPS_OF_ONE_ACCOUNT {
        if volumes.iter().any(|name| account_of(name) != account_of(group)) {
            return refuse(Refusal::Malformed, "the volumes of a group belong to its account");
        }
        for mut row in indexes::TRASHED_VOLUMES_OF_GROUP.find(txn, group)? {
            row.volume.group.clear();
            txn.put(keys::trashed_volume(keys::partition_of(row.volume.id), row.volume.id()), &row);
        }
    }
    for name in volumes {
        let Some(row) = txn.get::<VolumeRow>(&keys::volume(name))? else {
            return refuse(Refusal::NoVolume, format!("there is no volume {name:.200}"));
        };
        if !row.group.is_empty() && row.group != *group {
            return refuse(Refusal::VolumeBusy, format!("volume {name} is in group {}", row.group));
        }
        save(txn, env, &mut VolumeRow { group: group.clone(), ..row });
    }
    Ok(())
}

fn is_in_foreign_group(row: &VolumeRow) -> bool {
    !row.group.is_empty() && account_of(&row.group) != account_of(&row.name)
}

/// Takes a volume out of a group of another account, whose owner could otherwise take snapshots of it. The caller saves its row.
pub(super) fn leave_if_foreign(env: &Env, row: &mut VolumeRow) {
    if env.level >= level::GROUPS_OF_ONE_ACCOUNT && is_in_foreign_group(row) {
        row.group.clear();
    }
}

/// Lets a restored volume return to the group that its row names, if it can be a member. The caller saves its row.
pub(super) fn return_if_possible(txn: &Txn<'_>, env: &Env, row: &mut VolumeRow) -> Applied {
    leave_if_foreign(env, row);
    if env.level >= level::GROUPS_OF_ONE_ACCOUNT {
        let members = indexes::VOLUMES_OF_GROUP.find(txn, &row.group)?;
        if members.iter().filter(|member| member.id != row.id).count() >= GROUP_MAX {
            row.group.clear();
        }
    }
    Ok(())
}

/// Takes all volumes out of the groups of other accounts, when the cluster rises to that level.
pub(super) fn end_foreign_memberships(txn: &mut Txn<'_>, env: &Env) -> Applied {
    txn.update_for_each_row(&[table::VOLUME], ROWS_AT_ONCE, |txn, _, value| {
        let row = VolumeRow::from_bytes(value)?;
        if is_in_foreign_group(&row) {
            save(txn, env, &mut VolumeRow { group: String::new(), ..row });
        }
        Ok(())
    })
}
