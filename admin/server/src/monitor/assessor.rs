//! Turns the leader's answers into the overview, the list of machines, history and events. Pure: time comes in as
//! `now_ms`, which is the wall clock, because the history outlives the process.

use std::collections::BTreeMap;

use admin_api::history::{Event, EventPage, History, UsualLatency};
use admin_api::machines::Machine;
use admin_api::overview::{Finding, Level, Overview, SlowestDisk, Verdict};
use i18n::{Sentence, sentence};
use proto::ask::ClusterView;
use serde::{Deserialize, Serialize};

use super::capacity::{self, CapacityHistory};
use super::events::EventLog;
use super::findings::{self, Evidence};
use super::inventory::Inventory;
use super::machines::MachineFacts;
use super::progress::Progress;
use super::speed::{self, RequestHistory};
use super::survey::Survey;
use super::uncertainty::{self, Uncertainty};
use super::units::MINUTE_MS;
use super::{encryption, safety, second_site};

/// The most keys whose last use is remembered.
const KEYS_MAX: usize = 10_000;

/// What is known about the cluster.
#[derive(Default)]
pub struct Assessor {
    memory: Memory,
    survey: Survey,
    findings: Vec<Finding>,
    /// Earlier findings that the leader cannot check at the moment.
    unchecked_findings: Vec<Finding>,
    stale_since_ms: Option<u64>,
}

/// The part that survives a restart, as JSON. Fields keep their names, and new ones have defaults.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    generation: u64,
    inventory: Inventory,
    progress: Progress,
    requests: RequestHistory,
    room: CapacityHistory,
    log: EventLog,
    keys_used_ms: BTreeMap<String, u64>,
}

impl Memory {
    /// Rises with every observation.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    fn observe(&mut self, now_ms: u64, survey: &Survey) -> Vec<Finding> {
        self.generation += 1;
        self.requests.observe(now_ms, survey);
        self.room.observe(now_ms, survey);
        self.keys_used_ms.extend(survey.health.key_uses.iter().map(|key| (key.access_key.clone(), key.used_ms)));
        if self.keys_used_ms.len() > KEYS_MAX {
            let median_ms = speed::median(self.keys_used_ms.values().copied().collect());
            self.keys_used_ms.retain(|_, used_ms| Some(*used_ms) > median_ms);
        }
        for sentence in [self.inventory.observe(now_ms, survey), self.progress.observe(survey)].concat() {
            self.log.push(Event { at_ms: now_ms, level: Level::Whole, sentence, ..Event::default() });
        }
        let findings = Evidence { now_ms, survey, inventory: &self.inventory, room: &self.room }.findings();
        // A finding that cannot be checked has not ended.
        match Uncertainty::of(survey) {
            Some(_) => self.log.open_all(now_ms, &findings),
            None => self.log.observe(now_ms, &findings),
        }
        findings
    }
}

impl Assessor {
    /// Continues from an earlier process.
    pub fn new(memory: Memory) -> Assessor {
        Assessor { memory, ..Assessor::default() }
    }

    /// Takes the leader's answer.
    pub fn observe(&mut self, now_ms: u64, view: ClusterView) {
        let mut earlier = self.alerting_findings();
        self.survey = self.survey_of(view);
        self.stale_since_ms = None;
        self.findings = self.memory.observe(now_ms, &self.survey);
        let uncertainty = Uncertainty::of(&self.survey);
        earlier.retain(|old| {
            uncertainty.is_some_and(|uncertainty| uncertainty.hides(old))
                && !self.findings.iter().any(|new| findings::is_same(old, new))
        });
        self.unchecked_findings = earlier;
    }

    /// Arranges a leader's answer, without taking it.
    pub fn survey_of(&self, mut view: ClusterView) -> Survey {
        uncertainty::correct_older_leader(&mut view);
        Survey::new(view, |address| self.memory.inventory.machine_at(address))
    }

    /// Whether the leader's last answer lacked heartbeats that are due within seconds.
    pub fn awaits_heartbeats(&self) -> bool {
        !self.is_stale() && Uncertainty::of(&self.survey) == Some(Uncertainty::Heartbeats)
    }

    /// The findings for alerts. They include those that a new leader cannot check yet, or each election would end their alerts.
    pub fn alerting_findings(&self) -> Vec<Finding> {
        [&self.findings[..], &self.unchecked_findings].concat()
    }

    /// No leader has answered the query that was sent at `asked_ms`.
    pub fn observe_silence(&mut self, asked_ms: u64) {
        if !self.is_stale() {
            self.stale_since_ms = Some(asked_ms);
            self.findings.insert(0, findings::no_quorum(asked_ms, &self.survey));
            self.memory.log.open(asked_ms, &self.findings[0]);
        }
    }

    /// Records a change that a user asked for.
    pub fn note_change(&mut self, at_ms: u64, sentence: Sentence, user: &str) {
        let user = Some(user.to_owned());
        self.memory.log.push(Event { at_ms, level: Level::Whole, sentence, user, ..Event::default() });
    }

    /// Whether the last query went unanswered.
    pub fn is_stale(&self) -> bool {
        self.stale_since_ms.is_some()
    }

    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    /// The last answer of a leader.
    pub fn survey(&self) -> &Survey {
        &self.survey
    }

    /// The overview, without the fields that describe this process.
    pub fn overview(&self, now_ms: u64) -> Overview {
        let judged = self.judge(now_ms);
        let unknown = Verdict::new(Level::Unknown, sentence!("answer.unknown"));
        let (safe, read_only) = match self.findings.first().filter(|_| self.is_stale()) {
            Some(outage) => {
                let safe = Verdict::new(Level::Trouble, sentence!("safe.no_quorum", since = self.stale_since_ms));
                (safe.with([outage.remedy.clone()]), Some(outage.cause.clone()))
            }
            None if self.survey.is_known() => return judged,
            None => (unknown.clone(), None),
        };
        Overview { safe, read_only, fast: unknown.clone(), full: unknown, site: None, encryption: None, ..judged }
    }

    /// The machines, by name.
    pub fn machines(&self, now_ms: u64) -> Vec<Machine> {
        let survey = &self.survey;
        let inventory = &self.memory.inventory;
        let overview = &self.overview(now_ms);
        let share_rebuilt = self.memory.progress.share_rebuilt();
        let facts = MachineFacts { survey, inventory, overview, share_rebuilt, uncertainty: Uncertainty::of(survey) };
        survey.machines.keys().map(|name| facts.machine(name)).collect()
    }

    /// Requests and room over time.
    pub fn history(&self, now_ms: u64) -> History {
        let Memory { requests, room, .. } = &self.memory;
        let [s3, volumes, files] = requests.usual_us(now_ms);
        let usual = UsualLatency { s3, volumes, files };
        History { step_ms: speed::STEP_MS, steps: requests.steps().to_vec(), usual, days: room.days().to_vec() }
    }

    /// Events older than `cursor`, newest first.
    pub fn events(&self, cursor: Option<u64>, limit: usize) -> EventPage {
        self.memory.log.page(cursor, limit)
    }

    /// The last known use of an account's key.
    pub fn key_used_ms(&self, access_key: &str) -> Option<u64> {
        self.memory.keys_used_ms.get(access_key).copied()
    }

    /// Computes the overview on the assumption that the last survey is current.
    fn judge(&self, now_ms: u64) -> Overview {
        let survey = &self.survey;
        let Memory { progress, requests, room, .. } = &self.memory;
        let rebuild = progress.rebuild(now_ms, survey);
        let safety = safety::figures(survey, rebuild.as_ref());
        let space = super::space::account(survey);
        let (full, room) = room.answer(now_ms, survey, space.as_ref());
        let (slowest_disk, slowest) = self.slowest_disk().unzip();
        Overview {
            now_ms,
            stale_since_ms: self.stale_since_ms,
            used: survey.is_used(),
            read_only: capacity::read_only(survey),
            safe: safety::answer(survey, &safety, rebuild.as_ref())
                .with(super::remotes::rehearsal(&survey.health.remotes)),
            fast: requests.answer(now_ms, survey).with(slowest),
            full,
            space,
            site: survey.health.site.as_ref().filter(|site| !site.peer.is_empty()).map(second_site::answer),
            encryption: Some(encryption::answers::disks(&encryption::facts(survey))),
            findings: self.findings.clone(),
            work: rebuild.into_iter().chain(progress.drain(now_ms, survey)).collect(),
            safety,
            rates: speed::rates(survey.health.last_minute.histograms(), MINUTE_MS),
            slowest_disk,
            room,
            ..Overview::default()
        }
    }

    fn slowest_disk(&self) -> Option<(SlowestDisk, Sentence)> {
        let measured = self.survey.working().filter_map(|entry| Some((entry, self.survey.store(entry)?.read_p99_us)));
        let (entry, read_p99_us) = measured.filter(|(_, us)| *us > 0).max_by_key(|(_, us)| *us)?;
        let sentence = sentence!("fast.slowest_disk", disk = self.memory.inventory.name(entry), p99 = read_p99_us);
        Some((SlowestDisk { disk: entry.disk, machine: entry.row.node.clone(), read_p99_us }, sentence))
    }
}
