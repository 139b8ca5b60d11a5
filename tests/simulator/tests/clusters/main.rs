//! Whole clusters of the real code under virtual time.
//!
//! Not among the library's own tests: those would compile all of a cluster a second time.

mod alone;
mod capacity;
mod files;
mod forwarding;
mod hand_over;
mod large_objects;
mod leader;
mod metadata;
mod nodes;
mod repair_share;
mod repairs;
mod seals;
mod sectors;
mod seeds;
mod sick;
mod story;
mod volumes;
