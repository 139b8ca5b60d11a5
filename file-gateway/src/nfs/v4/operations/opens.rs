//! OPEN, OPEN_DOWNGRADE and CLOSE. An open that denies nothing is answered before it is stored.

use std::time::Duration;

use bytes::Bytes;
use proto::nfs_opens::{FileOpens, NfsOpen, OpenChange, SHARE_READ, SHARE_WRITE, Shares};
use proto::tree::change::{Create, SetAttributes};
use proto::tree::errno::Errno;
use proto::tree::query::{AskInode, Question};
use tree::{access, mode};

use super::{Execution, Server, encode_change, entry};
use crate::nfs::served_file::ServedFile;
use crate::nfs::v4::arguments::{Creation, Open};
use crate::nfs::v4::bitmap::{Attribute, Bitmap};
use crate::nfs::v4::client::Reclaim;
use crate::nfs::v4::recent_opens::KnownOpen;
use crate::nfs::v4::stateid::{StateKind, StateOwner, Stateid};
use crate::nfs::v4::status::{Result, Status, require};
use crate::nfs::xdr::Writer;

const HAS_POSIX_LOCKS: u32 = 4;
const NO_DELEGATION: u32 = 0;
/// Within this time the other gateways store the opens that they had admitted when a denial was announced.
const DENIAL_WAIT: Duration = Duration::from_secs(2);

enum Opened {
    /// With these attributes. The caller that makes a file may open it, whatever its mode is.
    Made(Bitmap),
    Found {
        is_to_empty: bool,
    },
}

impl Execution<'_> {
    pub(super) async fn open(&mut self, open: &Open, out: &mut Writer) -> Result<()> {
        require(self.client.reclaim.get() != Reclaim::Pending, Status::GRACE)?;
        require(open.shares.denied == 0 || self.server.clients.stores_opens(), Status::INVAL)?;
        let mut directory_change = Writer::default();
        let opened = if let (Some(name), Some(creation)) = (&open.name, &open.creation) {
            self.create_file(open, name, creation, &mut directory_change).await?
        } else {
            if let Some(name) = &open.name {
                self.lookup(name).await?;
            }
            directory_change.flag(false).hyper(0).hyper(0);
            Opened::Found { is_to_empty: false }
        };
        let wanted = self.stored_open(self.state_owner(&open.owner)?, open.shares)?;
        let (stateid, before) = self.admit(wanted, &opened).await?;
        let attributes_set = match opened {
            Opened::Made(given) => given,
            Opened::Found { is_to_empty: false } => Bitmap::default(),
            Opened::Found { is_to_empty: true } => {
                let emptying = SetAttributes { size: Some(0), ..SetAttributes::default() };
                match self.file()?.set_attributes(emptying).await {
                    Ok(emptied) => self.note_attributes(Some(emptied.attributes)),
                    Err(errno) => return self.take_back(wanted, before).await.and(Err(errno.into())),
                }
                Bitmap::of(&[Attribute::Size])
            }
        };
        self.return_stateid(stateid, out);
        attributes_set.encode(out.raw(&directory_change.0).word(HAS_POSIX_LOCKS)).word(NO_DELEGATION);
        Ok(())
    }

    pub(super) async fn downgrade(&mut self, stateid: Stateid, shares: Shares, out: &mut Writer) -> Result<()> {
        let stateid = self.checked(stateid, StateKind::Open)?;
        let known = self.known_open(stateid, shares.access)?;
        let open = self.stored_open(stateid.owner(), shares)?;
        require(known.key == open.key, Status::BAD_STATEID)?;
        known.require_last(stateid)?;
        let is_subset = known.shares.with(shares) == known.shares;
        let stored_denial = if known.is_partial { self.stored_denial(open).await } else { known.shares.denied };
        require(is_subset || known.is_partial && shares.denied & !stored_denial == 0, Status::INVAL)?;
        let is_known = known.last.other == stateid.other && known.last.sequence >= stateid.sequence;
        let last = if is_known { known.last.next() } else { stateid.next() };
        self.server.opens.set(self.metered.holder(), self.scope(), KnownOpen { last, shares, ..known });
        self.server.recorder.note(&*self.file()?, open, OpenChange::Replace, true);
        if stored_denial != shares.denied {
            self.server.recorder.flush().await;
        }
        self.return_stateid(last, out);
        Ok(())
    }

    pub(super) async fn close(&mut self, stateid: Stateid, out: &mut Writer) -> Result<()> {
        let stateid = self.checked(stateid, StateKind::Open)?;
        let open = self.stored_open(stateid.owner(), Shares::default())?;
        let known = self.server.opens.get(self.scope(), stateid.owner());
        if let Some(known) = known {
            require(known.key == open.key, Status::BAD_STATEID)?;
            known.require_last(stateid)?;
        }
        // The call is sent again if this fails, so the open must still be valid then.
        for owner in self.server.opens.lock_owners(self.scope(), stateid.owner()) {
            self.release_all(owner).await?;
        }
        let may_be_stored = known.is_none_or(|known| known.is_partial || known.shares.denied != 0);
        self.server.recorder.note(&*self.file()?, open, OpenChange::Close, may_be_stored);
        self.server.opens.forget(self.scope(), stateid.owner());
        self.server.recorder.store_close(open).await;
        self.server.opens.note_closed(self.metered.holder(), self.row.id, stateid);
        self.return_stateid(Stateid::INVALID, out);
        Ok(())
    }

    /// Checks an open of the current file against its permissions and other opens, and notes it. Also returns what its owner had open before.
    async fn admit(&mut self, wanted: NfsOpen, opened: &Opened) -> Result<(Stateid, Option<KnownOpen>)> {
        let server = self.server;
        let file = self.file()?;
        let was_held = file.tree.is_held(file.id.inode);
        // It is taken before the query, so a file that has a name then is not purged.
        let _hold = file.tree.hold(file.id.inode);
        let admitting = server.recorder.admitting.read().await;
        let mut opens = FileOpens::default();
        if let Opened::Found { .. } = opened {
            let view = file.ask(Question::Stat(AskInode { inode: file.id.inode })).await?;
            opens = view.opens.map(|opens| *opens).unwrap_or_default();
            require(view.attributes.links > 0 || opens.keeps_deleted_file || was_held, Status::STALE)?;
            self.note_attributes(Some(view.attributes));
            self.check_open(wanted.shares).await?;
        }
        let owner = StateOwner(wanted.key.owner);
        let before = server.opens.get(self.scope(), owner);
        let others = || opens.denials.iter().filter(|other| other.key != wanted.key);
        let mut all_shares = others().map(|other| other.shares).chain(before.map(|known| known.shares));
        require(!all_shares.any(|shares| shares.conflict_with(wanted.shares)), Status::SHARE_DENIED)?;
        let may_be_stored = opens.has_row_of_caller || file.is_unsettled;
        if wanted.shares.denied == 0 {
            require(others().all(|other| other.announced & wanted.shares.access == 0), Status::DELAY)?;
            server.recorder.note(&file, wanted, OpenChange::Add, may_be_stored || before.is_some());
        } else {
            drop(admitting);
            self.deny(&file, wanted).await?;
        }
        Ok((server.opens.open(self.metered.holder(), self.scope(), wanted, may_be_stored), before))
    }

    /// Stores an open that denies something, unless an earlier one conflicts with it. That one may not be stored yet.
    async fn deny(&self, file: &ServedFile, wanted: NfsOpen) -> Result<()> {
        let recorder = &self.server.recorder;
        recorder.store_now(wanted, OpenChange::Announce).await?;
        drop(recorder.admitting.write().await);
        let status = file.tree.mount.tree().status().await;
        if status.ok().is_none_or(|status| status.mounts.len() > 1) {
            self.server.clock.sleep(DENIAL_WAIT).await;
        }
        let confirmed = recorder.store_now(wanted, OpenChange::Confirm).await;
        if confirmed.is_err() {
            recorder.store_now(wanted, OpenChange::Withdraw).await?;
        }
        confirmed
    }

    /// Undoes [`Execution::admit`].
    async fn take_back(&self, open: NfsOpen, before: Option<KnownOpen>) -> Result<()> {
        let Server { opens, recorder, .. } = self.server;
        let file = self.file()?;
        match before {
            Some(known) => {
                opens.set(self.metered.holder(), self.scope(), known);
                recorder.note(&file, NfsOpen { shares: known.shares, ..open }, OpenChange::Replace, true);
            }
            None => {
                opens.forget(self.scope(), StateOwner(open.key.owner));
                recorder.note(&file, open, OpenChange::Close, true);
            }
        }
        recorder.flush().await;
        Ok(())
    }

    /// What an open denies that was made at another gateway.
    async fn stored_denial(&self, open: NfsOpen) -> u32 {
        let Ok(file) = self.file() else { return 0 };
        let opens = file.committed().await.ok().and_then(|view| view.opens).unwrap_or_default();
        opens.denials.iter().find(|denial| denial.key == open.key).map_or(0, |denial| denial.shares.denied)
    }

    async fn create_file(
        &mut self,
        open: &Open,
        name: &Bytes,
        creation: &Creation,
        change: &mut Writer,
    ) -> Result<Opened> {
        let directory = self.location()?.file.clone().ok_or(Status::ROFS)?;
        let initial = creation.initial.parse()?;
        // Linux makes its verifier of the uptime and the process id, which two machines can share.
        let verifier = creation.verifier.map(|verifier| verifier ^ self.row.owner.ids().start());
        let create = Create {
            at: entry(&directory, name)?,
            mode: mode::FILE,
            verifier,
            masked_bits: initial.masked_bits,
            ..Create::default()
        };
        let mut is_taken = false;
        while !(creation.may_exist && self.finds(name).await?) {
            // Another client has made and removed the file meanwhile, or the name is reserved.
            require(!is_taken, Status::DELAY)?;
            directory.require_writable_export().await?;
            match directory.make(create.clone(), initial.set).await {
                Err(Errno::Exists) if creation.may_exist => is_taken = true,
                Err(errno) => return Err(errno.into()),
                Ok(made) => {
                    self.move_to(&directory, made.attributes);
                    return encode_change(&directory, made.transitions.first(), change)
                        .await
                        .map(|()| Opened::Made(creation.initial.given));
                }
            }
        }
        encode_change(&directory, None, change).await?;
        Ok(Opened::Found { is_to_empty: initial.set.size == Some(0) && open.shares.access & SHARE_WRITE != 0 })
    }

    async fn finds(&mut self, name: &Bytes) -> Result<bool> {
        match self.lookup(name).await {
            Err(Status::NOENT) => Ok(false),
            found => found.map(|()| true),
        }
    }

    async fn check_open(&mut self, shares: Shares) -> Result<()> {
        let reads = shares.access & SHARE_READ != 0;
        let writes = shares.access & SHARE_WRITE != 0;
        let file = self.file()?;
        let attributes = self.attributes().await?;
        require(!mode::is_directory(attributes.mode), Errno::IsDirectory.into())?;
        // Only after this status does Linux look the name up, and open a device or a pipe by itself.
        require(mode::is_file(attributes.mode), Status::SYMLINK)?;
        require(!(writes && file.is_read_only()), Status::ROFS)?;
        let permits = async |wanted| file.permits(&attributes, wanted).await;
        let may_read = !reads || permits(access::READ).await? || permits(access::EXECUTE).await?;
        require(may_read && (!writes || permits(access::WRITE).await?), Errno::Access.into())
    }
}
