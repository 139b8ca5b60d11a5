//! The operator: sets the remotes up, asks for jobs, and judges what they give.

use std::time::Duration;

use client::object::Objects;
use client::volume::{self, Volume, VolumeContext};
use crypto::secret::Secret;
use proto::bucket::{SettingEntry, SettingKind};
use proto::remote::replication::{Replication, ReplicationRule};
use proto::remote::rows::{JobKind, JobNote, JobRow, KeepRules, RemoteAccess, RemoteRow};
use proto::rows::{BucketKind, Versioning};
use remotes::backup::context::BackupContext;
use remotes::backup::operator::{self, NewPlan, RepositoryAccess, RestoreChoice};
use remotes::backup::remote_setup::{self, NewRemote, NewSecrets};
use types::ids::Partition;
use types::names::{BucketName, ROOT_ACCOUNT};
use types::redundancy::Redundancy;

use super::store::ADDRESS;
use super::world::{
    BACKUPS, NAMES, Phase, REMOTE_CLASS, REPLICAS, REPLICATED, ROTTING, StoredVersion, TIERED, VOLUME, World,
};
use crate::checkers::Checker;
use crate::slots::{self, Fallible, SLOTS, STRIDE};

const POLL: Duration = Duration::from_millis(400);
const PAUSE_MEAN: Duration = Duration::from_millis(1500);
const WITH_STORED_KEY: RepositoryAccess = RepositoryAccess { passphrase: None, as_of_ms: None };

pub struct Operator<'a> {
    pub world: &'a World,
    pub backups: &'a BackupContext,
    pub objects: &'a Objects,
    pub volumes: &'a VolumeContext,
}

pub struct Restored {
    /// The dataset's new name.
    pub name: String,
    /// Its backup has left something out, and the restore has said so.
    pub has_gaps: bool,
}

impl Operator<'_> {
    pub async fn sleep(&self, time: Duration) {
        self.volumes.meta.platform().clock().sleep(time).await;
    }

    pub async fn add_remote(&self, name: &str) -> Fallible<()> {
        let new = NewRemote {
            name: name.into(),
            url: format!("http://{ADDRESS}/{name}"),
            is_virtual_hosted: false,
            access: RemoteAccess { region: "here".into(), access_key: "key".into(), ..RemoteAccess::default() },
            secrets: NewSecrets { secret_key: Some(Secret::new("secret".into())), ..NewSecrets::default() },
            is_read_only: false,
            takes_over: false,
        };
        Ok(remote_setup::add(self.backups, new, false).await.map(drop)?)
    }

    pub async fn set_up(&self, policy: Redundancy) -> Fallible<()> {
        self.add_remote(BACKUPS).await?;
        self.add_remote(REPLICAS).await?;
        let create = async |index: usize, kind| -> Fallible<_> {
            Ok(self.objects.create_bucket_of_kind(&BucketName::new(NAMES[index])?, ROOT_ACCOUNT, kind).await?)
        };
        create(0, BucketKind::Flat).await?;
        create(1, BucketKind::Tree).await?;
        volume::create(
            &self.volumes.meta,
            NAMES[VOLUME],
            SLOTS as u64 * STRIDE,
            policy,
            Partition(0),
            volume::VolumeOptions::default(),
        )
        .await?;
        create(TIERED, BucketKind::Flat).await?;
        self.place_class(false).await?;
        let replicated = create(REPLICATED, BucketKind::Flat).await?;
        self.objects.set_versioning(&replicated, Versioning::Enabled).await?;
        let rules =
            vec![ReplicationRule { remote: REPLICAS.into(), sends_markers: true, ..ReplicationRule::default() }];
        let setting = proto::encode(&Replication { rules, ..Replication::default() });
        self.objects.configure(&replicated, vec![SettingEntry::new(SettingKind::Replication, setting)]).await?;
        self.set_up_neighbours(&replicated).await?;
        let draw = &self.world.run.draw;
        let plan = NewPlan {
            every_ms: *draw.pick(&[0, 8000]),
            keep: KeepRules { last: draw.between(1, 3) as u32, ..KeepRules::default() },
            only: NAMES[..REPLICATED].iter().map(|name| (*name).to_owned()).collect(),
            passphrase: Some(Secret::new("a long passphrase".into())),
        };
        Ok(operator::set_plan(self.backups, &self.remote(BACKUPS).await?, plan, false).await.map(drop)?)
    }

    /// Issues random operator commands for as long as faults are injected.
    pub async fn operate(&self) {
        let draw = &self.world.run.draw;
        while self.world.phase.get() == Phase::Faults {
            let result = match draw.below(14) {
                13 => self.copy_as_tenant().await,
                12 => Box::pin(self.back_up_beside_damage()).await,
                10 => self.place_class(draw.chance(0.3)).await,
                11 => self.read_tiered().await,
                0..=3 => self.back_up().await,
                4..=6 => self.run_job(JobKind::Prune).await.map(drop),
                _ => Box::pin(self.restore(draw.below(REPLICATED as u64) as usize, None)).await.map(drop),
            };
            if let Err(error) = result {
                self.world.run.log(&format!("the operator has no result: {error}"));
            }
            self.sleep(draw.wait(PAUSE_MEAN)).await;
        }
    }

    /// Runs the final checks, after the faults and the last write. It is repeated until it runs to completion.
    pub async fn check_all(&self) -> Fallible<()> {
        let is_settled = |stream: &proto::remote::replication::StreamView| {
            !stream.has_changes && stream.row.round.is_none() && stream.row.retry_clock_ms.is_none()
        };
        let streams = operator::streams(self.backups, &self.remote(REPLICAS).await?).await?;
        if self.world.late_count.get() > 0 || !streams.iter().all(is_settled) {
            return Err(format!("requests are under way, or replication is not done: {streams:?}").into());
        }
        self.remove_damage().await?;
        self.check_tier().await?;
        self.read_tiered().await?;
        self.check_original().await?;
        self.back_up().await?;
        for kind in [JobKind::Prune, JobKind::Check] {
            let job = self.run_job(kind).await?;
            if job.progress.problem_count > 0 {
                self.violated(format!("the {kind:?} finds {:?}", job.progress.notes));
            }
        }
        for (index, name) in NAMES[..REPLICATED].iter().enumerate() {
            if Box::pin(self.restore(index, None)).await?.has_gaps {
                self.violated(format!("the last backup of {name} still lacks something"));
            }
        }
        let catalog = operator::catalog(self.backups, &self.remote(BACKUPS).await?, &WITH_STORED_KEY).await?;
        let any = self.world.run.draw.pick(&catalog.backups);
        let index = NAMES.iter().position(|name| *name == any.name).ok_or("a backup has an unknown name")?;
        Box::pin(self.restore(index, Some(any.facts.unix_ms))).await?;
        self.check_replicas()
    }

    pub async fn place_class(&self, is_local: bool) -> Fallible<()> {
        let class = proto::class::number(REMOTE_CLASS).ok_or("it is a class")?;
        Ok(operator::set_class(self.backups, &self.remote(BACKUPS).await?, class, is_local).await?)
    }

    /// Reads the tiered bucket, and checks that each slot has a value that it held at some time during the read.
    async fn read_tiered(&self) -> Fallible<()> {
        let log = &self.world.logs[TIERED];
        let oldest = log.borrow().acknowledged();
        let state = slots::read_bucket(self.objects, NAMES[TIERED]).await?;
        if !(0..SLOTS).all(|slot| log.borrow().states[oldest..].iter().any(|then| then[slot] == state[slot])) {
            self.violated(format!("the remote class reads as {state:?}"));
        }
        Ok(())
    }

    /// Once nothing waits and the inventory has run, the remote holds exactly the live blobs.
    pub async fn check_tier(&self) -> Fallible<()> {
        let remote = self.remote(BACKUPS).await?;
        let Some(tier) = operator::tier(self.backups, &remote).await?.filter(|tier| !tier.classes.is_empty()) else {
            self.place_class(false).await?;
            return Err("the class is on its way to the remote".into());
        };
        let found = self.blobs_in_store();
        if tier.needs_maintenance
            || tier.row.to_move.count + tier.row.to_fetch.count > 0
            || found != tier.row.stored.count
        {
            return Err(format!("the remote has {found} blobs, and the metadata says {tier:?}").into());
        }
        Ok(())
    }

    /// Comes last, and is repeated until it has got through: all blobs come back, and nothing is left in the remote.
    pub async fn check_return(&self) -> Fallible<()> {
        self.bring_back().await?;
        self.read_tiered().await
    }

    /// Fails until the remote has no blob any more.
    pub async fn bring_back(&self) -> Fallible<()> {
        let remote = self.remote(BACKUPS).await?;
        let tier = operator::tier(self.backups, &remote).await?;
        if tier.as_ref().is_some_and(|tier| !tier.classes.is_empty()) {
            self.place_class(true).await?;
        }
        if tier.is_some() || self.blobs_in_store() > 0 {
            return Err(format!("{} blobs have not come back: {tier:?}", self.blobs_in_store()).into());
        }
        Ok(())
    }

    pub fn blobs_in_store(&self) -> u64 {
        let is_blob = |(path, versions): &(&String, &Vec<Option<StoredVersion>>)| {
            path.contains("/blobs/") && versions.last().is_some_and(Option::is_some)
        };
        self.world.objects.borrow().iter().filter(is_blob).count() as u64
    }

    /// Fails unless the backup is complete. One that lacks only a damaged object must still have all the slots.
    pub async fn back_up(&self) -> Fallible<()> {
        let acknowledged = self.world.logs.each_ref().map(|log| log.borrow().acknowledged());
        let job = self.run_job(JobKind::Backup).await?;
        let problems = Vec::from_iter(job.progress.notes.iter().filter(|note| note.is_problem));
        if problems.len() as u64 == job.progress.problem_count && problems.iter().all(|note| is_of_damage(note)) {
            self.world.logs.iter().zip(acknowledged).for_each(|(log, index)| log.borrow_mut().backed_up = index);
        }
        if job.progress.problem_count > 0 {
            return Err(format!("the backup is not complete: {:?}", job.progress.notes).into());
        }
        Ok(())
    }

    /// Restores a dataset as of `at_ms`, or from the newest backup if no time is given.
    pub async fn restore(&self, index: usize, at_ms: Option<u64>) -> Fallible<Restored> {
        let log = &self.world.logs[index];
        let remote = self.remote(BACKUPS).await?;
        let oldest = if at_ms.is_some() { 0 } else { log.borrow().backed_up };
        let name = format!("restored-{}", self.world.restore_count.replace(self.world.restore_count.get() + 1));
        let choice = RestoreChoice {
            names: vec![NAMES[index].into()],
            new_name: Some(name.clone()),
            at_ms,
            restores_deleted_keys: false,
        };
        let (_, number) = operator::restore(self.backups, &remote, &WITH_STORED_KEY, choice, false).await?;
        let job = self.ended(&remote, number.ok_or("it was no dry run")?).await?;
        if job.progress.notes.iter().any(|note| note.text.contains("lost") || note.text.contains("missing")) {
            self.violated(format!("the restore of {} finds {:?}", NAMES[index], job.progress.notes));
        }
        // While the remote was down, the backup could not read the cold object, and both it and the restore have said so.
        let is_gap = |note: &&JobNote| note.is_problem && note.text.contains("could not be read for this backup");
        let gaps = Vec::from_iter(job.progress.notes.iter().filter(is_gap));
        let restored = Restored { name: name.clone(), has_gaps: !gaps.is_empty() };
        if !gaps.iter().all(|note| is_of_damage(note)) {
            return Ok(restored);
        }
        let state = match index {
            VOLUME => {
                let volume = Volume::attach(self.volumes, &name, true, None).await?;
                let state = slots::read_attached(&volume).await?;
                volume.detach().await.map(|()| state)?
            }
            _ => slots::read_bucket(self.objects, &name).await?,
        };
        if !log.borrow().states[oldest..].contains(&state) {
            self.violated(format!(
                "{} is restored as {state:?}, which it has not been since write {oldest}",
                NAMES[index]
            ));
        }
        Ok(restored)
    }

    fn check_replicas(&self) -> Fallible<()> {
        let objects = self.world.objects.borrow();
        let log = self.world.logs[REPLICATED].borrow();
        for slot in 0..SLOTS {
            let versions = objects.get(&format!("{REPLICAS}/{}", slots::key(slot)?)).into_iter().flatten();
            let write_of =
                |version: &Option<StoredVersion>| version.as_ref().map(|version| slots::write_in_object(&version.body));
            let found = Vec::from_iter(versions.map(write_of));
            let written = Vec::from_iter(log.states.iter().map(|state| state[slot]));
            if found.last().copied().flatten() != written[written.len() - 1]
                || written.iter().any(|write| write.is_some() && !found.contains(write))
            {
                self.violated(format!("slot {slot} has the replicas {found:?}, and ends as {:?}", written.last()));
            }
        }
        Ok(())
    }

    async fn run_job(&self, kind: JobKind) -> Fallible<JobRow> {
        let remote = self.remote(BACKUPS).await?;
        self.ended(&remote, operator::ask_job(self.backups, &remote, kind).await?).await
    }

    /// Waits for a job to end. While faults are injected, it may cancel the job.
    async fn ended(&self, remote: &RemoteRow, number: u64) -> Fallible<JobRow> {
        loop {
            self.sleep(POLL).await;
            let job = operator::state(self.backups, remote)
                .await?
                .into_iter()
                .find(|job| job.number == number)
                .ok_or("the job is gone")?;
            if job.ended_ms.is_some() {
                self.world.run.log(&format!("job {number}, {:?}, has ended: {}", job.kind(), job.error));
                return if job.error.is_empty() { Ok(job) } else { Err(job.error.into()) };
            }
            self.world.waits_for.replace(format!("{job:?}"));
            if self.world.phase.get() == Phase::Faults && self.world.run.draw.chance(0.02) {
                operator::cancel(self.backups, remote).await?;
            }
        }
    }

    async fn remote(&self, name: &str) -> Fallible<RemoteRow> {
        Ok(operator::named(self.backups, name).await?)
    }

    pub fn violated(&self, what: String) {
        self.world.run.violated(Checker::Remotes, what);
    }
}

/// Whether a job's note is about the object that rots.
fn is_of_damage(note: &JobNote) -> bool {
    note.text.contains(&ROTTING.to_string())
}
