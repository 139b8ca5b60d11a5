//! The effects of a command on datasets, given in the last column of the table in `operations`. A standby site uses
//! them to refuse commands, and a primary site to learn what it must mirror.

use types::ids::{BucketId, VolumeId};

use crate::account::ChangeAccount;
use crate::snapshot_request::SetVolumeGroup;
use crate::volume::{AttachVolume, Encryption};

/// The datasets of which a site must be the primary to apply a command.
#[derive(Clone, Copy, Debug)]
pub enum Changes<'a> {
    /// It changes only what each site has for itself, such as disks, chunks, exports and locks of files, or it makes a new dataset.
    NoDataset,
    /// It is a step of the mirror or of a restore, which checks the dataset's role itself.
    ByOwnRules,
    Bucket(BucketId),
    BucketNamed(&'a str),
    Volume(VolumeId),
    VolumeNamed(&'a str),
    Volumes(&'a [u64]),
    /// The old and the new members of a group.
    Group(&'a SetVolumeGroup),
    /// The command attaches a volume for the mirror or for maintenance. Both also run at a standby site.
    BackgroundOwner(&'a AttachVolume),
    Accounts,
    /// The accounts, unless this access key is one of the site's own root keys.
    AccountsUnlessRootKey(&'a str),
}

/// What a command removes. A site refuses to remove data that holds diverged writes, which the other site lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Removal<'a> {
    /// It deletes the dataset, or moves it to the trash.
    Dataset,
    FromTrash,
    Snapshot(&'a str),
}

/// What the primary begins to mirror after a command.
#[derive(Clone, Copy, Debug)]
pub enum Mirrored<'a> {
    /// The bucket or volume in the outcome, which is new or has a new name.
    Outcome,
    /// The clone of this name, if it is complete now.
    Clone(&'a str),
    Account(&'a ChangeAccount),
    AccountQuota(&'a str),
    AccessKey(&'a str),
    KmsKey(&'a str),
}

#[derive(Clone, Copy, Debug)]
pub struct Effects<'a> {
    pub changes: Changes<'a>,
    pub removal: Option<Removal<'a>>,
    pub mirrored: Option<Mirrored<'a>>,
    /// If the command stores a wrapped key: the name of the root encryption key that has wrapped it.
    pub root_key: Option<&'a [u8]>,
}

impl<'a> From<Changes<'a>> for Effects<'a> {
    fn from(changes: Changes<'a>) -> Effects<'a> {
        Effects { changes, removal: None, mirrored: None, root_key: None }
    }
}

/// Lets a row add further effects to what its command changes.
pub(crate) trait AddEffects<'a>: Into<Effects<'a>> {
    fn removing(self, removal: Removal<'a>) -> Effects<'a> {
        Effects { removal: Some(removal), ..self.into() }
    }

    fn mirroring(self, mirrored: Mirrored<'a>) -> Effects<'a> {
        Effects { mirrored: Some(mirrored), ..self.into() }
    }

    fn using_root_key(self, root_key: Option<&'a [u8]>) -> Effects<'a> {
        Effects { root_key, ..self.into() }
    }

    fn storing_key(self, encryption: &'a Option<Encryption>) -> Effects<'a> {
        self.using_root_key(encryption.as_ref().map(|encryption| &encryption.root[..]))
    }
}

impl<'a, T: Into<Effects<'a>>> AddEffects<'a> for T {}
