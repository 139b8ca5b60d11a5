//! Whole clusters of the real code under virtual time, drawn from a seed.
//!
//! ```text
//! seed -> Shape (policy, sizes, fault rates) -> Cluster (3 meta, 3 or 6 chunk, clients; all real code)
//!         safety phase:   workload + faults                    -> History
//!         liveness phase: faults stop, everything must be well -> checks
//! ```
//!
//! What it leaves to others: disks, network and time of a simulated machine (`platform::sim`).
//!
//! Invariants: a seed damages only what the promises cover, so that every failure is a bug; the
//! checkers know nothing of how the code works; nothing here is drawn from anything but the seed.

mod adapted_shape;
pub mod busy;
pub mod capacity;
pub mod checkers;
pub mod clock;
pub mod cluster;
pub mod content;
pub mod damage;
mod distant;
pub mod draw;
pub mod faults;
pub mod founding;
pub mod history;
pub mod hosts;
pub mod inspect;
pub mod layout;
pub mod membership;
pub mod models;
pub mod moves;
pub mod mutants;
pub mod nodes;
pub mod previous;
pub mod program;
pub mod remotes;
pub mod scale;
pub mod scarcity;
pub mod seals;
pub mod sectors;
pub mod seed;
pub mod settle;
pub mod shape;
pub mod sickness;
pub mod sites;
pub mod situations;
mod slots;
pub mod space;
pub mod uncover;
pub mod volume_work;
pub mod workloads;
