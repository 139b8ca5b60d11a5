//! The ways in which a seed makes a disk or a link sick.

use platform::fault::DiskFault;

use crate::draw::Draw;

/// The echo of a seed whose links can have a rate. It is an eighth of a real one, like most of the seed's objects.
pub const RATED_ECHO_BYTES: u32 = 8 << 10;
/// The echo of any other seed. Its size would only cost processor time there.
pub const TINY_ECHO_BYTES: u32 = 64;

pub fn slow_disk(draw: &Draw) -> DiskFault {
    let time = draw.millis(15, *draw.pick(&[40, 300]));
    if draw.chance(0.5) { DiskFault::SlowInTurn(time) } else { DiskFault::SlowInParallel(time) }
}

pub fn hanging_disk(draw: &Draw) -> DiskFault {
    draw.pick(&[DiskFault::Hangs, DiskFault::ReadsHang, DiskFault::FlushesHang]).clone()
}

/// A rate at which [`RATED_ECHO_BYTES`] take between 20 and 160 ms.
pub fn slow_bytes_per_s(draw: &Draw) -> u64 {
    draw.between(50_000, 400_000)
}
