//! The parts that a change passes, in this order. The volume owns them; none of them knows the volume.
//!
//! - [`qos`] limits rates, and [`size_guard`] keeps changes inside a volume that shrinks.
//! - [`range_locks`] and [`unresolved`] serve encrypted volumes, which rewrite whole blocks.
//! - [`write_queue`] groups changes into records, so that acknowledgements and index follow their order.
//! - [`journal`] appends the records. A chunk is registered in the volume's row before its first byte, so the next owner
//!   finds it and reads its [`records`].
//! - [`stripe_cut`] and [`striped_chunks`] let large changes go straight into stripes.

pub(super) mod journal;
pub(super) mod qos;
pub(super) mod range_locks;
pub(super) mod size_guard;
pub(super) mod stripe_cut;
pub(super) mod striped_chunks;
pub(super) mod unresolved;
pub(super) mod write_queue;
