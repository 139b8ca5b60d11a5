//! One answer of the leader, arranged by machine.

use std::collections::{BTreeMap, BTreeSet};

use proto::ask::ClusterView;
use proto::level;
use proto::query::health::{HealthView, ReplicaProgress, ServerReport, StoreReport};
use proto::query::{DiskEntry, StatusView};
use proto::rows::ClusterRow;
use proto::verdict::Sickness;
use rpc::peers::split_address;
use types::redundancy::Redundancy;

#[derive(Default)]
pub struct Survey {
    /// Chunk counts and Raft's state.
    pub status: StatusView,
    /// The summary of the reports; empty if the leader runs an older program.
    pub health: HealthView,
    /// All disks except removed ones.
    pub disks: Vec<DiskEntry>,
    /// The voting replicas of the metadata.
    pub voters: Vec<Voter>,
    /// The machines that have a disk or a voter, and whether each answers.
    pub machines: BTreeMap<String, bool>,
    pub cluster: ClusterRow,
    stores: BTreeMap<u64, StoreReport>,
}

#[derive(Clone)]
pub struct Voter {
    /// Its machine, or its address if that is unknown.
    pub machine: String,
    /// The disk whose directory it shares.
    pub disk: Option<u64>,
    /// Its file system, as [`DiskEntry::place`].
    pub place: (u64, u64),
    /// How it follows the leader.
    pub progress: ReplicaProgress,
}

impl Survey {
    /// `known_at` names the machine that was last seen at an address.
    pub fn new(view: ClusterView, known_at: impl Fn(&str) -> Option<String>) -> Survey {
        let health = *view.health.unwrap_or_default();
        let stores = health.servers.iter().flat_map(|server| &server.stores);
        let mut survey = Survey {
            status: view.status.unwrap_or_default(),
            disks: view.disks.into_iter().filter(|entry| !entry.row.removed).collect(),
            cluster: view.cluster.unwrap_or_default(),
            stores: stores.map(|store| (store.store, store.clone())).collect(),
            health,
            ..Survey::default()
        };
        survey.voters = (0..).zip(survey.replicas()).map(|(index, one)| survey.voter(index, one, &known_at)).collect();
        let of_disks = survey.disks.iter().map(|entry| (&entry.row.node, entry.alive || entry.is_starting));
        let of_voters = survey.voters.iter().map(|voter| (&voter.machine, voter.progress.is_answering));
        // The leader gives verdicts only on machines that it hears, or that answer other machines.
        let of_verdicts = survey.health.verdicts.iter().flat_map(|verdict| &verdict.nodes).map(|node| (node, true));
        for (machine, answers) in of_disks.chain(of_voters).chain(of_verdicts) {
            *survey.machines.entry(machine.clone()).or_default() |= answers;
        }
        survey
    }

    /// Whether a leader has answered since this process started.
    pub fn is_known(&self) -> bool {
        !self.voters.is_empty()
    }

    /// Whether the leader's program is too old to take reports.
    pub fn has_old_leader(&self) -> bool {
        self.is_known() && self.health.replicas.is_empty()
    }

    /// Whether it is known of every disk if it works. Until then, sums over the working disks mean nothing.
    pub fn knows_disks(&self) -> bool {
        !self.disks.iter().any(DiskEntry::is_pending)
    }

    /// Whether a machine has not answered, and has had no time to.
    pub fn is_awaited(&self, machine: &str) -> bool {
        let has_disk = || self.disks.iter().any(|entry| entry.row.node == machine && entry.is_awaited);
        let has_voter = || self.voters.iter().any(|voter| voter.machine == machine && voter.progress.is_awaited);
        self.machines.get(machine) == Some(&false) && (has_disk() || has_voter())
    }

    pub fn is_used(&self) -> bool {
        self.status.is_used || self.status.live_bytes > 0
    }

    /// Users' data in chunks. Only a volume's owner knows what its open chunks hold.
    pub fn stored_bytes(&self) -> u64 {
        let unsealed = self.health.servers.iter().map(|server| server.unsealed_volume_bytes);
        unsealed.fold(self.status.live_bytes, u64::saturating_add)
    }

    /// The redundancy of new data.
    pub fn policy(&self) -> Redundancy {
        self.cluster.redundancy.policy().unwrap_or(Redundancy::Copies(1))
    }

    /// What is written instead while that cannot be placed.
    pub fn fallback_policy(&self) -> Redundancy {
        self.policies().next().unwrap_or(self.policy())
    }

    /// Every redundancy that a write may need. Unless a node is too old for that, copies stand in for stripes.
    pub fn policies(&self) -> impl Iterator<Item = Redundancy> {
        let of_classes = self.cluster.classes.iter().filter_map(|class| class.redundancy.policy());
        let takes_copies = self.cluster.feature_level >= level::SICK_PARTS;
        let asked = std::iter::once(self.policy()).chain(of_classes);
        asked.map(move |policy| if takes_copies { policy.small().policy } else { policy })
    }

    pub fn is_hanging(&self, entry: &DiskEntry) -> bool {
        let mut hanging = self.health.verdicts.iter().filter(|verdict| verdict.sickness() == Sickness::HangingDisk);
        hanging.any(|verdict| verdict.disks.contains(&entry.disk))
    }

    pub fn working(&self) -> impl Iterator<Item = &DiskEntry> {
        self.disks.iter().filter(|entry| entry.is_working())
    }

    pub fn filesystems(&self) -> BTreeMap<(u64, u64), Vec<&DiskEntry>> {
        let mut filesystems = BTreeMap::<_, Vec<_>>::new();
        self.working().for_each(|entry| filesystems.entry(entry.place()).or_default().push(entry));
        filesystems
    }

    /// The machines with a disk that works.
    pub fn storing_machines(&self) -> BTreeSet<&str> {
        self.working().map(|entry| entry.row.node.as_str()).collect()
    }

    pub fn answering_voters(&self) -> impl Iterator<Item = &Voter> {
        self.voters.iter().filter(|voter| voter.progress.is_answering)
    }

    /// When a machine's maintenance ends, by the leader's clock.
    pub fn maintenance_until_ms(&self, machine: &str) -> Option<u64> {
        let own = self.disks.iter().filter(|entry| entry.row.node == machine);
        own.filter_map(|entry| entry.maintenance_left_ms).max().map(|left_ms| self.health.now_ms + left_ms)
    }

    /// Whether a machine is off as planned.
    pub fn is_off_for_maintenance(&self, machine: &str) -> bool {
        self.machines.get(machine) == Some(&false) && self.maintenance_until_ms(machine).is_some()
    }

    /// The recent report of a machine.
    pub fn server(&self, machine: &str) -> Option<&ServerReport> {
        self.health.servers.iter().find(|server| server.node == machine)
    }

    pub fn store(&self, entry: &DiskEntry) -> Option<&StoreReport> {
        self.stores.get(&entry.row.store)
    }

    /// The disk whose directory a replica shares.
    pub fn disk_beside(&self, replica: &str) -> Option<&DiskEntry> {
        self.disks.iter().find(|entry| entry.row.replica == replica)
    }

    /// The machine of the replica at this address.
    pub fn machine_at(&self, replica: &str) -> Option<&String> {
        let process = split_address(replica).0;
        // An address without a port is inside a standalone server.
        let in_process = || self.disks.iter().find(|entry| entry.row.address == process || !process.contains(':'));
        let reported =
            || self.health.servers.iter().find(|server| server.address == process).map(|server| &server.node);
        self.disk_beside(replica).or_else(in_process).map(|entry| &entry.row.node).or_else(reported)
    }

    /// Returns the metadata replicas. An older leader lists only their Raft ids, so each address is found as the one in
    /// the disks' rows that ends with the id.
    fn replicas(&self) -> Vec<ReplicaProgress> {
        let StatusView { voters, answering, .. } = &self.status;
        let of_id = |id: &u64| {
            let hex = format!("{id:016x}");
            let address = self.disks.iter().map(|entry| &entry.row.replica).find(|address| address.ends_with(&hex));
            let is_answering = answering.is_empty() || answering.contains(id);
            ReplicaProgress { address: address.cloned().unwrap_or(hex), is_answering, ..ReplicaProgress::default() }
        };
        if self.health.replicas.is_empty() { voters.iter().map(of_id).collect() } else { self.health.replicas.clone() }
    }

    fn voter(&self, index: u64, progress: ReplicaProgress, known_at: impl Fn(&str) -> Option<String>) -> Voter {
        let process = split_address(&progress.address).0;
        let beside = self.disk_beside(&progress.address);
        let machine = self.machine_at(&progress.address);
        Voter {
            machine: machine.cloned().or_else(|| known_at(process)).unwrap_or_else(|| process.to_owned()),
            disk: beside.map(|entry| entry.disk),
            place: beside.map_or((u64::MAX, index), DiskEntry::place),
            progress,
        }
    }
}
