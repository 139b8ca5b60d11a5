//! What outlives the processes of the two sites.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use platform::injected::InjectedBug;
use platform::sim::Simulation;
use proto::operations::Body;
use proto::service::Request;
use proto::site::change::{Receive, ReceiveStep, SiteChange};
use proto::site::rows::Role;

use super::datasets::ALL;
use super::ledger::Ledger;
use super::shape::Shape;
use super::tenant;
use crate::distant::Distance;
use crate::draw::Draw;
use crate::membership::site::{Machine, MachineImage, Site};
use crate::slots::SlotState;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Pairing,
    Faults,
    /// Clients have stopped writing. Operators only rejoin, and fail over what has no primary.
    Settling,
    Checking,
}

pub struct Pair {
    /// East and west, and what is recorded of the run.
    pub run: Site,
    pub phase: Cell<Phase>,
    pub shape: Shape,
    /// The calls of each site's distant server wait until then.
    pub held_until: [Cell<Instant>; 2],
    /// For each site, whether its operator's next command is a failover.
    pub is_alarmed: [Cell<bool>; 2],
    /// A command that each site's operator began during the faults has not ended. A failover may wait for seconds.
    pub is_changing_roles: [Cell<bool>; 2],
    /// The image that a site will be restored from.
    image: RefCell<Option<SiteImage>>,
    pub was_rolled_back: Cell<bool>,
    pub token: RefCell<Option<String>>,
    /// In the order of [`ALL`].
    pub ledgers: [RefCell<Ledger>; ALL.len()],
    /// The states that the two volumes of the group have had together.
    pub group_states: RefCell<BTreeSet<[SlotState; 2]>>,
    /// What each site last saw of its datasets, since its clients have stopped. `None` while it cannot say.
    pub views: [RefCell<Option<Sights>>; 2],
}

/// By the datasets' names. A site that is restored from an image lacks those that it had not begun to copy then.
pub type Sights = BTreeMap<String, DatasetSight>;

/// What a site holds of a dataset.
#[derive(Debug)]
pub struct DatasetSight {
    pub role: Role,
    pub epoch: u64,
    pub state: SlotState,
    /// What its status shows that needs an operator.
    pub trouble: Option<String>,
}

struct SiteImage {
    side: usize,
    taken: Instant,
    stored: MachineImage,
}

impl Pair {
    pub fn draw(seed: u64, simulation: Simulation, profile: Option<InjectedBug>) -> Pair {
        let draw = Draw::new(seed);
        let machine = |name: &str| Machine::alone(name, if draw.chance(0.85) { 1 } else { 3 });
        let machines = vec![machine("east"), machine("west")];
        let shape = Shape::draw(&draw, profile);
        Pair {
            run: Site::of(simulation, draw, machines, None),
            phase: Cell::new(Phase::Pairing),
            shape,
            held_until: [(); 2].map(|()| Cell::new(Instant(0))),
            is_alarmed: Default::default(),
            is_changing_roles: Default::default(),
            image: RefCell::default(),
            was_rolled_back: Cell::default(),
            token: RefCell::default(),
            ledgers: Default::default(),
            group_states: RefCell::default(),
            views: Default::default(),
        }
    }

    pub fn forget_views(&self, side: usize) {
        self.views[side].take();
    }

    /// Describes what has not yet reached the state that is required at the end, if anything.
    pub fn unsettled(&self) -> Option<String> {
        let east = self.views[0].borrow();
        let west = self.views[1].borrow();
        let sights_of = |name: &str| [&east, &west].map(|sights| sights.as_ref().and_then(|sights| sights.get(name)));
        let is_settled = |name: &&str| {
            let [Some(east), Some(west)] = sights_of(name) else { return false };
            matches!((east.role, west.role), (Role::Primary, Role::Standby) | (Role::Standby, Role::Primary))
                && east.state == west.state
                && east.trouble.is_none()
                && west.trouble.is_none()
        };
        let name = self.names().find(|name| !is_settled(name))?;
        let [east, west] = sights_of(name);
        Some(format!("{name} is {east:?} at east and {west:?} at west"))
    }

    /// The datasets that have no primary, and of which this site has the later copy. A site that is restored from an image
    /// of its time as the standby leaves them so, and so does a switchover that meets a damaged object. If the image is older than
    /// that site's copy, this site has the only one.
    pub fn without_primary(&self, side: usize) -> Vec<String> {
        let own = self.views[side].borrow();
        let other = self.views[1 - side].borrow();
        let Some((own, other)) = own.as_ref().zip(other.as_ref()) else { return Vec::new() };
        let rank =
            |sight: &DatasetSight, side| (sight.epoch, sight.role == Role::Standby, !sight.state.is_empty(), side);
        let is_orphan = |name: &&str| {
            let Some(own) = own.get(*name).filter(|own| own.role != Role::Primary) else { return false };
            match other.get(*name) {
                Some(other) => other.role != Role::Primary && rank(own, side) > rank(other, 1 - side),
                None => self.was_rolled_back.get(),
            }
        };
        let may_lack_one = |name: &&str| self.was_rolled_back.get() || *name == tenant::BUCKET;
        self.names().filter(may_lack_one).filter(is_orphan).map(str::to_owned).collect()
    }

    fn names(&self) -> impl Iterator<Item = &'static str> {
        ALL.iter().map(|slots| slots.name).chain(self.shape.has_tenant.then_some(tenant::BUCKET))
    }

    /// Takes an image of a site the first time, and restores that site from it the second time.
    pub fn step_towards_rollback(&self, side: usize) {
        let Some(image) = self.image.take() else {
            let stored = self.run.take_image(&self.run.machines[side]);
            self.image.replace(Some(SiteImage { side, taken: self.run.simulation.now(), stored }));
            return;
        };
        self.run.restore_image(&self.run.machines[image.side], image.stored);
        self.ledgers.iter().for_each(|ledger| ledger.borrow_mut().roll_back(image.side, image.taken));
        self.was_rolled_back.set(true);
    }

    /// Holds up the calls of a site's distant server.
    pub fn hold(&self, side: usize, time: Duration) {
        self.run.fault(format!("the distant server of {} is held up", self.run.machines[side].name));
        self.held_until[side].set(self.run.simulation.now() + time);
    }
}

/// One of the two sites, by its index.
pub struct PairSide(pub Rc<Pair>, pub usize);

impl Distance for PairSide {
    fn run(&self) -> &Site {
        &self.0.run
    }

    fn held_until(&self) -> Instant {
        self.0.held_until[self.1].get()
    }

    fn has_faults(&self) -> bool {
        self.0.phase.get() == Phase::Faults
    }

    fn observe(&self, request: &Request) {
        let PairSide(pair, side) = self;
        let is_free = self.held_until() < pair.run.simulation.now();
        if pair.shape.has_many_holds && self.has_faults() && is_free && is_page_of_rows(request) {
            pair.hold(*side, pair.run.draw.millis(6000, 9000));
        }
    }
}

fn is_page_of_rows(request: &Request) -> bool {
    let Request::Propose(command) = request else { return false };
    let Some(Body::ChangeSite(body)) = &command.body else { return false };
    let Some(SiteChange::Receive(Receive { step: Some(ReceiveStep::Page(page)), .. })) = &body.change else {
        return false;
    };
    !page.rows.is_empty()
}
