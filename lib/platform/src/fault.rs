//! Faults that a simulation can be told to inject into a disk.

use std::time::Duration;

/// One fault of a simulated disk. Lasting ones hold until [`DiskFault::Healthy`] or a wipe, also over crashes.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum DiskFault {
    /// Every flush fails from now on.
    FlushFails,
    /// Every read fails from now on.
    ReadFails,
    /// Every write fails from now on.
    WriteFails,
    /// No file can grow from now on.
    Full,
    /// Files can grow by so many bytes more from now on, and by what is removed.
    RoomFor(u64),
    /// No write reaches beyond this many bytes of a file from now on.
    FileSizeMax(u64),
    /// Every operation takes this many times as long from now on.
    SlowBy(u32),
    /// Every operation takes this much longer from now on, and they wait for each other in one queue.
    SlowInTurn(Duration),
    /// Every operation takes this much longer from now on, however many run at once.
    SlowInParallel(Duration),
    /// No operation completes from now on. Those that wait complete when the fault ends.
    Hangs,
    /// Like [`DiskFault::Hangs`], for reads only.
    ReadsHang,
    /// Like [`DiskFault::Hangs`], for flushes and changes of names only.
    FlushesHang,
    /// Flips one bit of what the device holds, once. `bit` is 0..8. Nothing if the file or the offset is absent.
    RotBit {
        file: String,
        /// Offset of the byte in the file.
        offset: u64,
        /// Which bit of the byte.
        bit: u8,
    },
    /// Copies the 4 KiB block at `from` over the one at `to`, once, as if a write had gone astray.
    Misdirect {
        file: String,
        /// Offset of the block that is copied.
        from: u64,
        /// Offset of the block that is overwritten.
        to: u64,
    },
    /// Reads of the 4 KiB block that holds `offset` fail with EIO until it is written again.
    BadSector { file: String, offset: u64 },
    /// The 4 KiB block that holds `offset` becomes zeros, once.
    ZeroSector { file: String, offset: u64 },
    /// The next write is answered as done but never reaches the device, once.
    LoseNextWrite,
    /// Ends all lasting faults.
    Healthy,
}
