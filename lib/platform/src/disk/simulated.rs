//! Simulated disks as processes see them: time and errors around `sim::device`.
//!
//! A write takes effect when it is handed over and is answered after a drawn latency; if the caller stops
//! waiting, or crashes, it may still be on the device. What is not flushed is decided by the next power cut.

use std::cell::{Cell, RefCell};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::buffer::{BLOCK, Buffer};
use crate::disk::poison::Poison;
use crate::disk::{DiskError, DiskKind, FileKind, Open, Space, check_name, parts};
use crate::world::Process;
use crate::world::device::{Device, FileState};
use crate::world::hard_disk::Position;
use crate::world::network::nanoseconds;
use crate::world::sickness::Work;
use crate::world::trace::digest;

/// Upper bound on the time of one operation, like a kernel's command timeout (SCSI: 30 s).
const LATENCY_MAX_NS: u64 = 8_000_000_000;
/// How much longer a slow operation takes.
const HICCUP_FACTOR: u64 = 50;

pub(crate) struct SimDisk {
    pub(crate) path: PathBuf,
    pub(super) process: Rc<Process>,
    device: Rc<Device>,
    pub(crate) poison: Arc<Poison>,
    locked: Cell<bool>,
}

pub(crate) struct SimFile {
    disk: Rc<SimDisk>,
    path: PathBuf,
    /// Names the file in a [`Position`].
    name_digest: u64,
    state: Rc<RefCell<FileState>>,
}

/// The host's disk of that path.
pub(crate) fn open(process: &Rc<Process>, path: &Path, poison: Arc<Poison>) -> DiskKind {
    let disk = SimDisk {
        path: path.to_owned(),
        process: process.clone(),
        device: process.world.disk(process.host, path),
        poison,
        locked: Cell::new(false),
    };
    DiskKind::Simulated(Rc::new(disk))
}

impl Drop for SimDisk {
    fn drop(&mut self) {
        if self.locked.get() && self.process.is_alive() {
            self.device.unlock();
        }
    }
}

impl SimDisk {
    pub(crate) fn try_lock(&self) -> Result<(), DiskError> {
        if !self.locked.get() {
            if !self.device.lock() {
                return Err(DiskError::Locked { path: self.path.clone() });
            }
            self.locked.set(true);
        }
        Ok(())
    }

    pub(crate) async fn open(self: &Rc<SimDisk>, name: &str, mode: Open) -> Result<FileKind, DiskError> {
        check_name(name);
        self.process.check_alive().await;
        let path = self.path.join(name);
        let found = self.device.files.borrow().get(name).cloned();
        let state = match (found, mode) {
            (Some(_), Open::CreateNew) => return Err(DiskError::AlreadyExists { path }),
            (None, Open::Existing) => return Err(DiskError::NotFound { path }),
            (Some(state), Open::Existing | Open::CreateOrExisting) => state,
            (None, Open::CreateNew | Open::CreateOrExisting) => {
                self.start_change("creating", &path).await?;
                let state = Rc::<RefCell<FileState>>::default();
                self.device.files.borrow_mut().insert(name.to_owned(), state.clone());
                self.finish(Work::Flush, 0).await;
                state
            }
        };
        let file = SimFile { disk: self.clone(), path, name_digest: digest(name.as_bytes()), state };
        Ok(FileKind::Simulated(Rc::new(file)))
    }

    pub(crate) async fn list(&self) -> Result<Vec<String>, DiskError> {
        self.process.check_alive().await;
        Ok(self.device.files.borrow().keys().cloned().collect())
    }

    pub(crate) async fn remove(&self, name: &str) -> Result<(), DiskError> {
        check_name(name);
        let path = self.path.join(name);
        self.start_change("removing", &path).await?;
        if self.device.files.borrow_mut().remove(name).is_none() {
            return Err(DiskError::NotFound { path });
        }
        self.finish(Work::Flush, 0).await;
        Ok(())
    }

    pub(crate) async fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        check_name(from);
        check_name(to);
        let path = self.path.join(from);
        self.start_change("renaming", &path).await?;
        {
            let mut files = self.device.files.borrow_mut();
            let Some(state) = files.remove(from) else {
                return Err(DiskError::NotFound { path });
            };
            files.insert(to.to_owned(), state);
        }
        self.finish(Work::Flush, 0).await;
        Ok(())
    }

    /// Moves files into a folder, which is simulated as a separate device.
    pub(crate) async fn move_into(&self, folder: &str, prefix: &str) -> Result<(), DiskError> {
        let path = self.path.join(folder);
        let target = self.process.world.disk(self.process.host, &path);
        for name in self.list().await?.into_iter().filter(|name| name.starts_with(prefix)) {
            self.start_change("moving", &path).await?;
            target.files.borrow_mut().extend(self.device.files.borrow_mut().remove_entry(&name));
            self.finish(Work::Flush, 0).await;
        }
        Ok(())
    }

    pub(crate) async fn read_file(&self, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
        check_name(name);
        self.process.check_alive().await;
        let Some(state) = self.device.files.borrow().get(name).cloned() else { return Ok(None) };
        let len = state.borrow().len() as usize;
        self.finish(Work::Read, len).await;
        self.check_read(&self.path.join(name), state.borrow().is_readable(0, len))?;
        let bytes = state.borrow().read(0, len).to_vec();
        Ok(Some(bytes))
    }

    pub(crate) async fn write_file(&self, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
        check_name(name);
        let path = self.path.join(name);
        self.start_change("writing", &path).await?;
        // The old and the new content both take space until the rename.
        if !self.device.has_room((bytes.len() as u64).next_multiple_of(BLOCK as u64)) {
            return Err(DiskError::Full { op: "writing", path });
        }
        let state = Rc::new(RefCell::new(FileState::durable(bytes)));
        self.device.files.borrow_mut().insert(name.to_owned(), state);
        self.event("replaces", name, bytes.len() as u64);
        self.finish(Work::Write, bytes.len()).await;
        self.finish(Work::Flush, 0).await;
        Ok(())
    }

    pub(crate) fn space(&self) -> Result<Space, DiskError> {
        Ok(Space { total: self.device.capacity(), available: self.device.available() })
    }

    /// What every change of names or small files checks first. A directory's flush fails like a file's.
    async fn start_change(&self, op: &'static str, path: &Path) -> Result<(), DiskError> {
        self.process.check_alive().await;
        self.check_poison(op, path)?;
        self.check_write(op, path)?;
        self.check_flush(op, path)
    }

    fn check_poison(&self, op: &'static str, path: &Path) -> Result<(), DiskError> {
        if self.poison.is_set() {
            return Err(DiskError::Poisoned { op, path: path.to_owned() });
        }
        Ok(())
    }

    fn check_read(&self, path: &Path, is_readable: bool) -> Result<(), DiskError> {
        let world = &self.process.world;
        let drawn = world.faulty(self.process.host) && world.disk_random.chance(world.options.read_fails);
        if drawn || !is_readable || self.device.faults.borrow().read_fails {
            return Err(self.input_output("reading", path));
        }
        Ok(())
    }

    fn check_write(&self, op: &'static str, path: &Path) -> Result<(), DiskError> {
        let world = &self.process.world;
        let drawn = world.faulty(self.process.host) && world.disk_random.chance(world.options.write_fails);
        if drawn || self.device.faults.borrow().write_fails {
            return Err(self.input_output(op, path));
        }
        Ok(())
    }

    fn check_flush(&self, op: &'static str, path: &Path) -> Result<(), DiskError> {
        let world = &self.process.world;
        let drawn = world.faulty(self.process.host) && world.disk_random.chance(world.options.flush_fails);
        if drawn || self.device.faults.borrow().flush_fails {
            self.poison.set();
            return Err(self.input_output(op, path));
        }
        Ok(())
    }

    fn input_output(&self, op: &'static str, path: &Path) -> DiskError {
        let world = &self.process.world;
        world.trace.event(world.now(), "disk fails", self.process.host, digest(op.as_bytes()), 0);
        DiskError::Io { op, path: path.to_owned(), source: io::Error::from_raw_os_error(libc::EIO) }
    }

    /// Draws how long `work` on `len` bytes takes from now, including the wait in the disk's queue.
    fn latency(&self, work: Work, len: usize, start: Option<Position>) -> u64 {
        let world = &self.process.world;
        world.charge(crate::work::Work::DiskCall, 1.0);
        world.charge(crate::work::Work::DiskKib, len as f64 / 1024.0);
        let healthy = match self.device.arm.borrow_mut().as_mut() {
            Some(arm) => {
                let service_ns = self.slowed(arm.transfer(start, len as u64, &world.disk_random));
                arm.enqueue(world.now(), service_ns)
            }
            None => self.slowed(self.flash_latency(work, len)),
        };
        healthy + self.device.sickness.enqueue(world.now())
    }

    fn flash_latency(&self, work: Work, len: usize) -> u64 {
        let world = &self.process.world;
        let range: (Duration, Duration) = match work {
            Work::Read => world.options.disk_read,
            Work::Write => world.options.disk_write,
            Work::Flush => world.options.disk_flush,
        };
        let low = nanoseconds(range.0);
        let spread = nanoseconds(range.1).saturating_sub(low);
        // Half a nanosecond a byte: about 2 GB/s.
        low + world.disk_random.below(spread + 1) + len as u64 / 2
    }

    /// Applies the faults that make an operation slow.
    fn slowed(&self, mut latency: u64) -> u64 {
        let world = &self.process.world;
        if world.faulty(self.process.host) && world.disk_random.chance(world.options.disk_slow) {
            latency = latency.saturating_mul(HICCUP_FACTOR);
        }
        latency.saturating_mul(u64::from(self.device.faults.borrow().slow_by.max(1))).min(LATENCY_MAX_NS)
    }

    async fn finish(&self, work: Work, len: usize) {
        self.complete_at(work, self.process.world.now() + self.latency(work, len, None)).await;
    }

    /// Waits until the virtual time is `ends_at`, and then for as long as the disk hangs.
    async fn complete_at(&self, work: Work, ends_at: u64) {
        if self.device.faults.borrow().slow_by > 1 {
            self.process.world.slowed_until.update(|until| until.max(ends_at));
        }
        self.process.sleep_until(ends_at).await;
        self.device.sickness.outlast_hang(work).await;
        self.process.check_alive().await;
    }

    fn event(&self, what: &'static str, name: &str, number: u64) {
        let world = &self.process.world;
        world.trace.event(world.now(), what, self.process.host, digest(name.as_bytes()), number);
    }
}

impl SimFile {
    pub(crate) async fn read_at(&self, offset: u64, len: usize) -> Result<Buffer, DiskError> {
        self.disk.process.check_alive().await;
        let ends_at = self.disk.process.world.now() + self.disk.latency(Work::Read, len, Some(self.position(offset)));
        self.disk.complete_at(Work::Read, ends_at).await;
        self.disk.check_read(&self.path, self.state.borrow().is_readable(offset, len))?;
        Ok(self.state.borrow().read(offset, len))
    }

    pub(crate) async fn write_at(&self, offset: u64, parts: Vec<Bytes>) -> Result<(), DiskError> {
        let disk = &self.disk;
        disk.process.check_alive().await;
        disk.check_poison("writing", &self.path)?;
        let total = parts::total_len(&parts);
        if total == 0 {
            return Ok(());
        }
        let world = &disk.process.world;
        let ends_at = world.now() + disk.latency(Work::Write, total, Some(self.position(offset)));
        let end = offset + total as u64;
        if let Err(failure) = self.check_write_at(offset, end) {
            disk.complete_at(Work::Write, ends_at).await;
            return Err(failure);
        }
        let drawn = world.faulty(disk.process.host) && world.disk_random.chance(world.options.lose_write);
        let lost = std::mem::take(&mut disk.device.faults.borrow_mut().lose_next_write) || drawn;
        self.event(if lost { "loses a write" } else { "writes" }, offset, total as u64);
        self.state.borrow_mut().write(offset, &parts::align(parts), ends_at, lost);
        disk.complete_at(Work::Write, ends_at).await;
        Ok(())
    }

    pub(crate) async fn write_durable_at(&self, offset: u64, parts: Vec<Bytes>) -> Result<(), DiskError> {
        let disk = &self.disk;
        let total = parts::total_len(&parts) as u64;
        self.write_at(offset, parts).await?;
        disk.finish(Work::Flush, 0).await;
        disk.check_poison("flushing", &self.path)?;
        disk.check_flush("flushing", &self.path)?;
        self.event("flushes", offset, total);
        self.state.borrow_mut().flush_range(offset, total);
        Ok(())
    }

    fn check_write_at(&self, offset: u64, end: u64) -> Result<(), DiskError> {
        self.disk.check_write("writing", &self.path)?;
        if self.disk.device.faults.borrow().file_size_max.is_some_and(|max| end > max) {
            return Err(DiskError::TooLarge { path: self.path.clone() });
        }
        if !self.disk.device.has_room(self.state.borrow().growth_to(end) + self.state.borrow().holes_in(offset..end)) {
            return Err(DiskError::Full { op: "writing", path: self.path.clone() });
        }
        Ok(())
    }

    pub(crate) async fn flush(&self) -> Result<(), DiskError> {
        let disk = &self.disk;
        disk.process.check_alive().await;
        disk.check_poison("flushing", &self.path)?;
        let started_at = disk.process.world.now();
        disk.finish(Work::Flush, 0).await;
        disk.check_poison("flushing", &self.path)?;
        disk.check_flush("flushing", &self.path)?;
        self.event("flushes", started_at, 0);
        self.state.borrow_mut().flush(started_at);
        Ok(())
    }

    pub(crate) async fn len(&self) -> Result<u64, DiskError> {
        self.disk.process.check_alive().await;
        Ok(self.state.borrow().len())
    }

    pub(crate) async fn written(&self) -> Result<Vec<Range<u64>>, DiskError> {
        self.disk.process.check_alive().await;
        Ok(self.state.borrow().written())
    }

    /// The hole appears when the call ends, so a write that overtakes it is lost.
    pub(crate) async fn punch(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        let disk = &self.disk;
        disk.process.check_alive().await;
        disk.check_poison("punching", &self.path)?;
        disk.finish(Work::Write, 0).await;
        disk.check_write("punching", &self.path)?;
        self.event("punches", offset, len);
        self.state.borrow_mut().punch(offset..offset + len, disk.process.world.now());
        Ok(())
    }

    pub(crate) async fn set_len(&self, len: u64) -> Result<(), DiskError> {
        let disk = &self.disk;
        disk.process.check_alive().await;
        disk.check_poison("resizing", &self.path)?;
        disk.check_write("resizing", &self.path)?;
        if !disk.device.has_room(self.state.borrow().growth_to(len)) {
            return Err(DiskError::Full { op: "resizing", path: self.path.clone() });
        }
        let ends_at = disk.process.world.now() + disk.latency(Work::Write, 0, None);
        self.event("resizes", len, 0);
        self.state.borrow_mut().set_len(len, ends_at);
        disk.complete_at(Work::Write, ends_at).await;
        Ok(())
    }

    fn position(&self, offset: u64) -> Position {
        Position { file: self.name_digest, offset }
    }

    fn event(&self, what: &'static str, one: u64, two: u64) {
        let world = &self.disk.process.world;
        world.trace.event(world.now(), what, self.disk.process.host, one, two);
    }
}
