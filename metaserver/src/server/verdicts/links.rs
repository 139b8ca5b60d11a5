//! Judges links by their echoes, and machines by their links. It also chooses whom each node echoes next.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use proto::rows::DiskRow;
use proto::verdict::{EchoTarget, Load, Measures, NO_ANSWER_US, Sickness, Verdict};

use super::load::{RecentLoad, unexplained_us};
use super::track::{ClassMeasures, Comparison, Grade, MEASURE_LIFE, SLOW_FACTOR, Track, is_minority};

/// A node echoes this many peers in turn, and at most this many suspects besides.
const PEERS_IN_TURN: usize = 3;
const SUSPECTS_MAX: usize = 8;
/// A node that runs gives a sign of life this often, by its heartbeat or by answering an echo.
const SIGN_PERIOD: Duration = Duration::from_millis(1500);
/// An echo was sent at most this long before its result arrives.
const ECHO_AGE: Duration = Duration::from_secs(2);

type NodeName = Rc<str>;
/// Sorted.
type NodePair = [NodeName; 2];

#[derive(Default)]
pub(super) struct LinkJudge {
    machines: BTreeMap<NodeName, Machine>,
    links: BTreeMap<NodePair, JudgedLink>,
    echo_bytes: u32,
}

#[derive(Default)]
struct Machine {
    address: String,
    zone: String,
    /// Its heartbeats have no measures, so it is an older program, which does not answer echoes.
    is_older: bool,
    /// The first and the last sign of life of its current run.
    alive: Option<std::ops::Range<Instant>>,
    last_in_turn: NodeName,
    suspects: Vec<NodeName>,
    load: RecentLoad,
    track: Track,
}

#[derive(Default)]
struct JudgedLink {
    /// The last round trip that each end has measured.
    echoes: [Option<RoundTrip>; 2],
    /// Since when no echo has been answered.
    failing_since: Option<Instant>,
    is_fresh: bool,
    track: Track,
}

#[derive(Clone, Copy)]
struct RoundTrip {
    came: Instant,
    time_us: u64,
    /// The quickest echo that its sender made at the same time.
    quickest_us: u64,
}

impl RoundTrip {
    /// Whether another echo shows that this one has not waited for its sender's own link. That echo must be much quicker. It
    /// must be quicker still if the link may be full, because there a connection that loses packets is several times slower than others.
    fn is_outrun(self, echo_bytes: u32, sender: Load) -> bool {
        let carried_bytes = sender.link_bytes_per_s.saturating_mul(self.quickest_us) / 1_000_000;
        let factor = if carried_bytes < echo_bytes.into() { SLOW_FACTOR } else { SLOW_FACTOR * SLOW_FACTOR };
        self.quickest_us <= self.time_us / factor
    }
}

impl Machine {
    fn note_sign_of_life(&mut self, now: Instant) {
        let unbroken = self.alive.take().filter(|alive| now <= alive.end + SIGN_PERIOD);
        self.alive = Some(unbroken.map_or(now, |alive| alive.start)..now);
    }

    /// Whether it has run throughout an echo whose result comes now. If not, the echo says nothing about the link.
    fn has_run_throughout(&self, now: Instant) -> bool {
        self.alive.as_ref().is_some_and(|alive| alive.start + ECHO_AGE <= now && now <= alive.end + SIGN_PERIOD)
    }

    fn is_alive(&self, now: Instant) -> bool {
        self.alive.as_ref().is_some_and(|alive| now <= alive.end + MEASURE_LIFE)
    }
}

impl JudgedLink {
    /// The latest round trips, each with the index of the end that has measured it.
    fn round_trips(&self, now: Instant) -> impl Iterator<Item = (usize, RoundTrip)> {
        let latest =
            self.echoes.iter().flatten().map(|trip| trip.came).max().filter(|latest| now <= *latest + MEASURE_LIFE);
        let trips = self.echoes.into_iter().enumerate().filter_map(|(end, trip)| Some((end, trip?)));
        trips.filter(move |(_, trip)| latest.is_some_and(|latest| latest < trip.came + SIGN_PERIOD))
    }

    /// The worse of the two directions' latest round trips.
    fn round_trip_us(&self, now: Instant) -> Option<u64> {
        self.round_trips(now).map(|(_, trip)| trip.time_us).max()
    }

    /// The same, without what the `loads` of its ends can explain.
    fn unexplained_us(&self, echo_bytes: u32, mut loads: [Load; 2], now: Instant) -> u64 {
        for (end, trip) in self.round_trips(now) {
            if trip.is_outrun(echo_bytes, loads[end]) {
                loads[end].link_bytes_per_s = 0;
            }
        }
        let unexplained = |(_, trip): (usize, RoundTrip)| unexplained_us(trip.time_us, echo_bytes, loads);
        self.round_trips(now).map(unexplained).max().unwrap_or(0)
    }
}

impl LinkJudge {
    /// Takes the machines from the rows of their disks.
    pub(super) fn set_machines(&mut self, rows: &BTreeMap<u64, DiskRow>) {
        let nodes: BTreeMap<&str, &DiskRow> =
            rows.values().filter(|row| row.holds_shards()).map(|row| (row.node.as_str(), row)).collect();
        self.machines.retain(|name, _| nodes.contains_key(&**name));
        self.links.retain(|ends, _| ends.iter().all(|end| nodes.contains_key(&**end)));
        for (name, row) in nodes {
            let machine = self.machines.entry(name.into()).or_default();
            machine.address.clone_from(&row.address);
            let widest = row.domain.split_once('/').map(|(widest, _)| widest);
            widest.filter(|widest| *widest != name).unwrap_or_default().clone_into(&mut machine.zone);
        }
    }

    /// Records a node's heartbeat. An older node has no `measures`.
    pub(super) fn record(&mut self, node: &str, measures: Option<&Measures>, now: Instant) {
        let Some(sender) = self.machines.get_mut(node) else { return };
        sender.is_older = measures.is_none();
        sender.note_sign_of_life(now);
        let Some(Measures { echoes, load, .. }) = measures else { return };
        load.inspect(|load| sender.load.record(*load, now));
        let quickest_us = echoes.iter().filter_map(|echo| echo.round_trip_us).min().unwrap_or(NO_ANSWER_US);
        for echo in echoes {
            let Some(ends) = self.ends(node, &echo.node) else { continue };
            let Some(peer) = self.machines.get_mut(echo.node.as_str()) else { continue };
            match echo.round_trip_us {
                Some(_) => peer.note_sign_of_life(now),
                None if peer.has_run_throughout(now) => {}
                None => continue,
            }
            let end = usize::from(*ends[1] == *node);
            let link = self.links.entry(ends).or_default();
            link.failing_since = echo.round_trip_us.is_none().then(|| link.failing_since.unwrap_or(now));
            // One failed echo would turn "slow" into "cut". So it counts only once the peer has shown that it has not died.
            let is_cut = link.echoes.iter().flatten().any(|trip| trip.time_us == NO_ANSWER_US);
            let may_have_died =
                |since: Instant| peer.alive.as_ref().is_none_or(|alive| alive.end < since + SIGN_PERIOD);
            if !is_cut
                && (link.track.is_suspect() || peer.track.is_suspect())
                && link.failing_since.is_some_and(may_have_died)
            {
                continue;
            }
            let time_us = echo.round_trip_us.unwrap_or(NO_ANSWER_US);
            link.echoes[end] = Some(RoundTrip { came: now, time_us, quickest_us });
            link.is_fresh = true;
        }
    }

    pub(super) fn adopt(&mut self, verdict: &Verdict, now: Instant) {
        let track = match &verdict.nodes[..] {
            [node] => self.machines.get_mut(node.as_str()).map(|machine| &mut machine.track),
            [one, other] => self.ends(one, other).map(|ends| &mut self.links.entry(ends).or_default().track),
            _ => None,
        };
        if let Some(track) = track.filter(|track| !track.is_sick()) {
            *track = Track::adopted(verdict, now);
        }
    }

    /// The next few peers in turn, and those to which the node's link is suspect.
    pub(super) fn next_targets(&mut self, node: &str, len_bytes: u32) -> Vec<EchoTarget> {
        self.echo_bytes = len_bytes;
        let Some(own) = self.machines.get(node) else { return Vec::new() };
        // Each node begins behind itself, so that they do not all echo the same peers.
        let last = if own.last_in_turn.is_empty() { node } else { &own.last_in_turn };
        let order = self.machines.range::<str, _>((Excluded(last), Unbounded)).chain(&self.machines);
        let peers = order.filter(|(_, peer)| peer.address != own.address && !peer.is_older);
        let in_turn: Vec<&NodeName> = peers.map(|(name, _)| name).take(PEERS_IN_TURN).collect();
        let last_in_turn = in_turn.last().map(|name| Rc::clone(name)).unwrap_or_default();
        let names: BTreeSet<&NodeName> = in_turn.into_iter().chain(&own.suspects).collect();
        let target = |name: &NodeName| {
            Some(EchoTarget { node: name.to_string(), address: self.machines.get(name)?.address.clone(), len_bytes })
        };
        let targets = names.into_iter().filter_map(target).collect();
        self.machines.entry(node.into()).and_modify(|own| own.last_in_turn = last_in_turn);
        targets
    }

    pub(super) fn last_sign_of_life(&self, node: &str) -> Option<Instant> {
        Some(self.machines.get(node)?.alive.as_ref()?.end)
    }

    pub(super) fn keeps_lagging(&self, node: &str, now: Instant) -> bool {
        self.machines.get(node).is_some_and(|machine| machine.load.keeps_lagging(now))
    }

    /// Whether a machine or one of its links is sick, or is on its way there.
    pub(super) fn is_suspect(&self, node: &str) -> bool {
        self.machines.get(node).is_some_and(|machine| machine.track.is_suspect() || !machine.suspects.is_empty())
    }

    /// Judges the echoes that have come since the last round. Returns the verdict on the machines as a class, if there is one.
    pub(super) fn round(&mut self, now: Instant) -> Option<Verdict> {
        self.observe(now);
        let alive = || self.machines.iter().filter(|(_, machine)| machine.is_alive(now));
        let count = alive().count();
        let may_convict = is_minority(alive().filter(|(_, machine)| machine.track.is_suspect()).count(), count);
        let figures =
            alive().find(|(_, machine)| machine.track.qualifies()).map(|(_, machine)| machine.track.figures(now));
        let slow = alive().filter(|(_, machine)| machine.track.qualifies() || machine.track.is_sick());
        let nodes: Vec<String> = slow.map(|(name, _)| name.to_string()).collect();
        for machine in self.machines.values_mut() {
            machine.suspects.clear();
            if may_convict && machine.is_alive(now) {
                machine.track.convict_if_due(now);
            }
        }
        self.convict_links(now);
        let figures = figures.filter(|_| !is_minority(nodes.len(), count))?;
        Some(Verdict { sickness: Sickness::ManySlowMachines.into(), nodes, ..figures })
    }

    /// The verdicts on single machines and links. A machine that is down has none.
    pub(super) fn verdicts(&self, now: Instant) -> impl Iterator<Item = Verdict> {
        let machines =
            self.machines.iter().filter(move |(_, machine)| machine.track.is_sick() && machine.is_alive(now));
        let machines = machines.map(move |(name, machine)| Verdict {
            sickness: Sickness::SlowMachine.into(),
            nodes: vec![name.to_string()],
            ..machine.track.figures(now)
        });
        let is_well = move |end: &NodeName| self.machines[end].is_alive(now) && !self.machines[end].track.is_sick();
        let links = self.links.iter().filter(move |(ends, link)| link.track.is_sick() && ends.iter().all(is_well));
        machines.chain(links.map(move |(ends, link)| {
            let figures = link.track.figures(now);
            let sickness = if figures.measure_us == NO_ANSWER_US { Sickness::CutLink } else { Sickness::SlowLink };
            Verdict { sickness: sickness.into(), nodes: ends.iter().map(ToString::to_string).collect(), ..figures }
        }))
    }

    /// Compares each link with the others within or between zones, and gives each machine the grade of most of its links.
    fn observe(&mut self, now: Instant) {
        let crosses_zones = |[one, other]: &NodePair| self.machines[one].zone != self.machines[other].zone;
        let classes = [false, true].map(|crosses| {
            let class = self.links.iter().filter(|(ends, _)| crosses_zones(ends) == crosses);
            ClassMeasures::new(
                class.filter_map(|(_, link)| link.round_trip_us(now)).filter(|time| *time != NO_ANSWER_US),
            )
        });
        let mut by_machine: BTreeMap<&NodeName, Vec<Comparison>> = BTreeMap::new();
        let mut fresh = BTreeSet::new();
        for (ends, link) in &mut self.links {
            let Some(measure_us) = link.round_trip_us(now) else { continue };
            let mut comparison = classes[usize::from(crosses_zones(ends))].compare(measure_us);
            if measure_us == NO_ANSWER_US {
                comparison = Comparison { grade: Grade::Slow, measure_us, ..comparison };
            }
            if comparison.grade != Grade::Quick {
                let loads = ends.each_ref().map(|end| self.machines[end].load.highest(now));
                // A measure is excused if its load keeps it from the grade that it has.
                let left = Grade::of(link.unexplained_us(self.echo_bytes, loads, now), comparison.limit_us());
                comparison = comparison.excused_if(left < comparison.grade);
            }
            if std::mem::take(&mut link.is_fresh) {
                link.track.observe(comparison, now);
                fresh.extend(ends);
            } else if measure_us == NO_ANSWER_US {
                // The other end may have died.
                continue;
            }
            ends.iter().for_each(|end| by_machine.entry(end).or_default().push(comparison));
        }
        for (name, mut links) in by_machine.into_iter().filter(|(name, _)| fresh.contains(name)) {
            links.sort_unstable();
            // One link does not tell which of its ends is slow.
            let most = if links.len() < 2 { Comparison::default() } else { links[(links.len() - 1) / 2] };
            self.machines.entry(Rc::clone(name)).and_modify(|machine| machine.track.observe(most, now));
        }
        self.links.retain(|_, link| !link.track.is_stale(now));
    }

    /// Gives verdicts on the links that no slow or dead machine explains, and has their ends echo each other again.
    fn convict_links(&mut self, now: Instant) {
        for (ends, link) in self.links.iter_mut().filter(|(_, link)| link.track.is_suspect()) {
            if ends.iter().any(|end| self.machines[end].track.is_sick()) {
                link.track.acquit();
            }
            if ends.iter().any(|end| self.machines[end].track.is_suspect() || !self.machines[end].is_alive(now)) {
                continue;
            }
            // If the other links of an end are not quick either, it may be that machine's own link, whose load hides it there.
            if link.round_trip_us(now) == Some(NO_ANSWER_US)
                || ends.iter().all(|end| self.machines[end].track.was_quick())
            {
                link.track.convict_if_due(now);
            }
            for (end, other) in ends.iter().zip(ends.iter().rev()) {
                if let Some(machine) =
                    self.machines.get_mut(end).filter(|machine| machine.suspects.len() < SUSPECTS_MAX)
                {
                    machine.suspects.push(Rc::clone(other));
                }
            }
        }
    }

    fn ends(&self, one: &str, other: &str) -> Option<NodePair> {
        let name = |node: &str| self.machines.get_key_value(node).map(|(name, _)| Rc::clone(name));
        (one != other).then_some([name(one.min(other))?, name(one.max(other))?])
    }
}
