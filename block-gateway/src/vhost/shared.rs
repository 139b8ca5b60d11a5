//! What the reactor's thread and the session's thread both know.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use vmm_sys_util::eventfd::{EFD_CLOEXEC, EFD_NONBLOCK, EventFd};

/// Bytes in flight above which no further request is taken.
const UNDER_WAY_MAX: u64 = 64 << 20;
/// No frontend knows a size yet.
const UNKNOWN: u64 = u64::MAX;

/// Numbers and flags, and a way to wake the session's thread.
pub struct Shared {
    wake: EventFd,
    size: AtomicU64,
    /// The size that the frontend knows.
    reported: AtomicU64,
    /// A configuration change notification is due.
    must_notify: AtomicBool,
    /// A guest has begun to use the device.
    is_in_use: AtomicBool,
    under_way: AtomicU64,
    /// The limit on bytes in flight is reached.
    is_full: AtomicBool,
    is_stopped: AtomicBool,
}

impl Shared {
    /// For a device of `size` bytes.
    pub fn new(size: u64) -> io::Result<Shared> {
        Ok(Shared {
            wake: EventFd::new(EFD_NONBLOCK | EFD_CLOEXEC)?,
            size: AtomicU64::new(size),
            reported: AtomicU64::new(UNKNOWN),
            must_notify: AtomicBool::new(false),
            is_in_use: AtomicBool::new(false),
            under_way: AtomicU64::new(0),
            is_full: AtomicBool::new(false),
            is_stopped: AtomicBool::new(false),
        })
    }

    /// The eventfd that wakes the session's thread.
    pub fn wake(&self) -> &EventFd {
        &self.wake
    }

    /// Wakes the session's thread, so that it checks all flags and rings again.
    pub fn wake_up(&self) {
        // The write fails only if the counter is full of wake-ups that the thread has not consumed yet.
        let _ = self.wake.write(1);
    }

    /// Ends the session's thread once everything in flight is answered.
    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        self.wake_up();
    }

    /// Whether the thread is to end.
    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::SeqCst)
    }

    /// The device's size in bytes; records it as known to the frontend.
    pub fn report_size(&self) -> u64 {
        let size = self.size.load(Ordering::SeqCst);
        self.reported.store(size, Ordering::SeqCst);
        size
    }

    /// Records the device's size. If the frontend knows another and `may_notify` is set, a notification becomes due.
    pub fn note_size(&self, size: u64, may_notify: bool) {
        self.size.store(size, Ordering::SeqCst);
        if may_notify && self.is_in_use() && self.reported.load(Ordering::SeqCst) != size {
            self.must_notify.store(true, Ordering::SeqCst);
            self.wake_up();
        }
    }

    /// Whether the frontend must be notified of the size now.
    pub fn must_notify(&self) -> bool {
        self.must_notify.swap(false, Ordering::SeqCst)
    }

    /// A guest begins to use the device, or the frontend has gone.
    pub fn set_in_use(&self, is_in_use: bool) {
        if !is_in_use {
            self.reported.store(UNKNOWN, Ordering::SeqCst);
        }
        self.is_in_use.store(is_in_use, Ordering::SeqCst);
    }

    /// Whether a guest uses the device.
    pub fn is_in_use(&self) -> bool {
        self.is_in_use.load(Ordering::SeqCst)
    }

    /// Whether one more request may be taken. If not, the thread is woken when there is room.
    pub fn has_room(&self) -> bool {
        let is_room = || self.under_way.load(Ordering::SeqCst) < UNDER_WAY_MAX;
        if is_room() {
            return true;
        }
        self.is_full.store(true, Ordering::SeqCst);
        // Check again: a request that completed just before the flag was set sent no wake-up.
        is_room()
    }

    /// Adds to the bytes in flight.
    pub fn charge(&self, bytes: u64) {
        self.under_way.fetch_add(bytes, Ordering::SeqCst);
    }

    /// Subtracts from the bytes in flight.
    pub fn discharge(&self, bytes: u64) {
        let before = self.under_way.fetch_sub(bytes, Ordering::SeqCst);
        if before - bytes < UNDER_WAY_MAX && self.is_full.swap(false, Ordering::SeqCst) {
            self.wake_up();
        }
    }
}
