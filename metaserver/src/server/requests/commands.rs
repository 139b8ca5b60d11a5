//! Commands from clients: admission, checks that need the leader's soft state, the proposal, and its follow-up.
//!
//! Most commands need no code here: `proto::operations` holds their admission rule, and `apply` decides them.

use std::rc::Rc;

use platform::injected::InjectedBug;
use proto::members::{ConfigureDisks, DrainDisks};
use proto::operations::{Body, Command};
use proto::outcome::{Outcome, Registered};
use proto::refusal::Refusal;
use proto::rows::DeviceClass;
use proto::service::{class, code};
use proto::site::change::SiteChange;
use proto::{keys, level};
use tokio::sync::{Mutex, MutexGuard};
use types::ids::{Partition, SessionId, VolumeId};

use super::attempts::Attempts;
use super::drained::wait_until_drain_is_backed_up;
use super::kms::Kms;
use super::membership::Membership;
use super::name_limits::NewName;
use super::preconditions::{can_drain, can_raise_level, can_set_class, can_set_redundancy};
use super::removal::can_remove;
use super::removal_count::RemovalCount;
use super::volume_keys::VolumeKeys;
use super::volumes::{VolumeWatch, allow_takeover_if_silent};
use crate::apply::txn::Txn;
use crate::server::error::MetaServerError;
use crate::server::parts::Parts;

pub(crate) struct Commands {
    parts: Rc<Parts>,
    membership: Rc<Membership>,
    volume_keys: Rc<VolumeKeys>,
    volume_watch: Rc<VolumeWatch>,
    kms: Rc<Kms>,
    removal_count: Rc<RemovalCount>,
    /// Held from the check that a command leaves enough disks to write on until it is applied: two commands that each
    /// leave enough may together leave too few.
    placement_change: Mutex<()>,
    attempts: Attempts,
}

impl Commands {
    pub(super) fn new(
        parts: &Rc<Parts>,
        membership: &Rc<Membership>,
        volume_keys: &Rc<VolumeKeys>,
        volume_watch: &Rc<VolumeWatch>,
        kms: &Rc<Kms>,
        removal_count: &Rc<RemovalCount>,
    ) -> Commands {
        Commands {
            parts: Rc::clone(parts),
            membership: Rc::clone(membership),
            volume_keys: Rc::clone(volume_keys),
            volume_watch: Rc::clone(volume_watch),
            kms: Rc::clone(kms),
            removal_count: Rc::clone(removal_count),
            placement_change: Mutex::new(()),
            attempts: Attempts::default(),
        }
    }

    /// Checks a client's command, replicates it and returns its outcome.
    pub(crate) async fn propose(&self, mut command: Box<Command>) -> Result<Box<Outcome>, MetaServerError> {
        let Parts { context, scheduler, inventory, shares, .. } = &*self.parts;
        if let Some(refusal) = self.refusal_of_name(&command).await? {
            return Ok(refusal);
        }
        self.admit(&command).await?;
        if let Some(refusal) = shares.refusal(context.replica.store(), &command)?
            && context.level() >= level::SKIPPED_SEQUENCES
            && !Box::pin(self.was_admitted(&command)).await?
        {
            return Ok(refusal);
        }
        let _attempt = self.attempts.begin(&command);
        if context.platform.injected(InjectedBug::ConditionBeforeLog)
            && let Some(refusal) = crate::apply::too_early(&Txn::new(context.replica.store()), &command)?
        {
            return Ok(Box::new(refusal));
        }
        let session_level =
            if let Some(Body::RegisterSession(body)) = &command.body { Some(body.known_level) } else { None };
        let registers_disk = matches!(command.body, Some(Body::RegisterDisk(_)));
        let changes_disks = matches!(
            command.body,
            Some(Body::RegisterDisk(_) | Body::DrainDisks(_) | Body::ConfigureDisks(_) | Body::RemoveDisk(_))
        );
        context.replica.read_ahead(&command).await;
        let _turn = self.wait_for_turn(&command).await?;
        self.prepare(&mut command).await?;
        let asked_volumes =
            if let Some(Body::RequestSnapshots(body)) = &command.body { body.volumes.clone() } else { Vec::new() };
        let detaches_volumes = matches!(
            &command.body,
            Some(Body::ChangeSite(body)) if matches!(body.change, Some(SiteChange::Demote(_) | SiteChange::Hear(_) | SiteChange::Promote(_)))
        );
        let outcome = if matches!(command.body, Some(Body::ChangeTree(_))) {
            Box::pin(super::mount_commands::propose(context, command)).await?
        } else {
            context.propose(command).await?
        };
        if detaches_volumes {
            self.volume_watch.notify_all();
        }
        for volume in asked_volumes {
            let name =
                context.replica.store().get(&keys::volume_number(keys::partition_of(volume), VolumeId(volume)))?;
            name.inspect(|name| self.volume_watch.notify(&String::from_utf8_lossy(name)));
        }
        if changes_disks {
            // Other chunks need repair now, and blocked repairs may find a source or target. This must follow the
            // proposal: an executor that asks during it would rebuild the queue from the old state.
            scheduler.retry_all();
        }
        if let Some(volume) = outcome.volume.as_deref().or(outcome.trashed_volume.as_ref().map(|row| &row.volume)) {
            self.volume_watch.notify(&volume.name);
        }
        if registers_disk && outcome.refusal().is_none() {
            inventory.note_restart(outcome.read::<Registered>().id);
        }
        if let Some(known_level) = session_level {
            // A new session sends its first heartbeat a little later. Until then its registration counts as a
            // heartbeat.
            let now = context.platform.clock().now();
            let mut liveness = context.liveness.borrow_mut();
            liveness.begin(context.replica.term(), now);
            let session = outcome.read::<Registered>().id;
            liveness.record_session(session, now);
            context.space.programs.borrow_mut().note_registration(session, known_level, now);
        }
        Ok(outcome)
    }

    /// Refuses a command without a session, one that grows a nearly full state, or one above the feature level.
    async fn admit(&self, command: &Command) -> Result<(), MetaServerError> {
        let Parts { context, is_full, .. } = &*self.parts;
        let needs_no_session =
            matches!(command.body, Some(Body::RegisterSession(_) | Body::RegisterDisk(_) | Body::InitCluster(_)));
        if command.session == 0 && !needs_no_session {
            return Err(MetaServerError::new(class::GIVE_UP, code::BAD_REQUEST, "command without a session"));
        }
        let rule = command.body.as_ref().map(Body::rule);
        if is_full.get() && rule.is_some_and(|rule| rule.grows) && !Box::pin(self.was_admitted(command)).await? {
            let text = "the metaserver's disk is nearly full; delete something or add space";
            return Err(Box::pin(super::space::full(&self.parts, text)).await);
        }
        // Commands of the first feature level are not checked, because some are sent before the cluster has a level.
        if let Some(rule) = rule.filter(|rule| rule.level > level::FIRST) {
            context.needs_level(rule.level).await?;
        }
        Ok(())
    }

    /// Refuses a bucket or volume beyond its account's limit, unless an earlier attempt of the command was admitted.
    async fn refusal_of_name(&self, command: &Command) -> Result<Option<Box<Outcome>>, MetaServerError> {
        let context = &self.parts.context;
        let Some(name) = NewName::of(command, context.replica.store())? else { return Ok(None) };
        // Boxed, so that the futures of all other commands stay small.
        Box::pin(async move {
            let Some(why) = name.why_refused(context).await? else { return Ok(None) };
            Ok((!self.was_admitted(command).await?).then(|| Box::new(Outcome::refused(Refusal::Quota, why))))
        })
        .await
    }

    /// Whether an earlier attempt of the command is under way, or was applied under any leader.
    async fn was_admitted(&self, command: &Command) -> Result<bool, MetaServerError> {
        let replica = &self.parts.context.replica;
        replica.read_barrier().await?;
        let outcome = keys::outcome(Partition(0), SessionId(command.session), command.sequence);
        Ok(self.attempts.has_any_of(command) || Txn::new(replica.store()).get_bytes(&outcome)?.is_some())
    }

    /// Serializes the commands whose precondition checks would miss each other's effects if they ran concurrently.
    async fn wait_for_turn(&self, command: &Command) -> Result<Option<MutexGuard<'_, ()>>, MetaServerError> {
        match command.body {
            Some(Body::RemoveDisk(_)) => Ok(Some(self.membership.lock_removals().await)),
            Some(Body::DrainDisks(_) | Body::ConfigureDisks(_) | Body::SetRedundancy(_) | Body::SetClass(_)) => {
                let turn = self.placement_change.lock().await;
                // An earlier leader may have left such a command in the log.
                self.parts.context.replica.read_barrier().await?;
                Ok(Some(turn))
            }
            _ => Ok(None),
        }
    }

    /// Checks and completes a command with what only the leader knows: liveness and the root key.
    async fn prepare(&self, command: &mut Command) -> Result<(), MetaServerError> {
        let Parts { context, allocator, backups, .. } = &*self.parts;
        if matches!(command.body, Some(Body::RegisterDisk(_))) && !context.replica.has_read() {
            // The level that a new leader's state has may be behind.
            context.replica.read_barrier().await?;
        }
        if context.level() < level::S3_SETTINGS {
            command.generations = None;
        }
        match &mut command.body {
            Some(Body::DrainDisks(body)) => can_drain(context, allocator, body)?,
            Some(Body::RemoveDisk(body)) => {
                Box::pin(can_remove(context, &self.removal_count, body)).await?;
                Box::pin(wait_until_drain_is_backed_up(context, backups, body)).await?;
            }
            Some(Body::SetRedundancy(body)) => can_set_redundancy(context, allocator, body)?,
            Some(Body::RaiseLevel(body)) => Box::pin(can_raise_level(context, body.level)).await?,
            Some(Body::SetClass(body)) => can_set_class(context, allocator, body)?,
            Some(Body::ConfigureDisks(ConfigureDisks { disks, is_metadata_only: Some(true), .. })) => {
                can_drain(context, allocator, &DrainDisks { disks: disks.clone(), draining: true })?;
            }
            // Older replicas do not know this field, and would store another row.
            Some(Body::RegisterDisk(row)) if context.level() < level::DEVICE_CLASSES => {
                row.set_detected_device(DeviceClass::Unknown);
            }
            Some(Body::ApplyQueued(body)) if !self.parts.has_room_for(body.bucket())? => {
                context.tree_leases.end_delegations(body.bucket())
            }
            Some(Body::CreateVolume(body)) => Box::pin(self.volume_keys.generate_key(body)).await?,
            Some(Body::ChangeKmsKey(body)) => self.kms.prepare(body)?,
            Some(Body::AttachVolume(body)) => {
                if context.level() < level::SAME_VOLUME {
                    // Older replicas do not know this field and would store a different hash of the command.
                    body.only_volume = 0;
                }
                // An owner that resumes was attached before. Refusing it would fail its guest for certain.
                if body.only_epoch == 0
                    && context.space.programs.borrow().below(level::COMPRESSION).any(|older| older == command.session)
                {
                    super::space::refuse_older_program(context)?;
                }
                if body.for_mirror || body.follows_vanished {
                    context.needs_level(level::SITES).await?;
                }
                if body.for_maintenance {
                    context.needs_level(level::IDLE_MAINTENANCE).await?;
                }
                allow_takeover_if_silent(context, body)?;
            }
            // Likewise, older replicas do not know these fields.
            Some(Body::DetachVolume(body)) if context.level() < level::IDLE_MAINTENANCE => {
                body.is_untidy = false;
                body.unused.clear();
            }
            _ => {}
        }
        Ok(())
    }
}
