//! The commands of an I/O queue. A change is durable before it completes, so there is no cache to flush.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use client::volume::VolumeError;
use futures_util::future::join_all;

use super::command::{ALL_NAMESPACES, BLOCK_SIZE, Command, Completion, NAMESPACE, Status, opcode};
use super::controller::Controller;
use super::pdu::{TRANSFER_MAX, u32_at, u64_at};
use crate::lease::Lease;

const RANGE_LEN: usize = 16;
/// The pause before a retry after a transient error.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A command that has been checked.
#[derive(PartialEq, Eq, Debug)]
pub enum BlockRequest {
    /// Bytes of the volume.
    Read(Range<u64>),
    Write(Range<u64>),
    WriteZeroes(Range<u64>),
    /// This many ranges, which are the command's data.
    Deallocate(usize),
    /// A flush, or hints.
    Nothing,
}

impl BlockRequest {
    pub fn parse(command: &Command, size: u64) -> Result<BlockRequest, Status> {
        const DEALLOCATE: u32 = 1 << 2;
        // Directives, storage tags, protection information, and zeroing a whole namespace.
        const NOT_OFFERED: u32 = 0x3dff << 16;
        let blocks = || match command.word(12) & NOT_OFFERED {
            0 => bytes_of(command.two_words(10), u64::from(command.word(12) as u16) + 1, size),
            _ => Err(Status::INVALID_FIELD),
        };
        let transferred = || match blocks()? {
            range if range.end - range.start > TRANSFER_MAX as u64 => Err(Status::INVALID_FIELD),
            range if range.end - range.start != command.data_len() as u64 => Err(Status::INVALID_DATA_LEN),
            range => Ok(range),
        };
        let range_count = usize::from(command.word(10) as u8) + 1;
        let request = match command.opcode() {
            opcode::FLUSH if command.namespace() == ALL_NAMESPACES => return Ok(BlockRequest::Nothing),
            opcode::FLUSH => Ok(BlockRequest::Nothing),
            opcode::READ => transferred().map(BlockRequest::Read),
            opcode::WRITE => transferred().map(BlockRequest::Write),
            opcode::WRITE_ZEROES => blocks().map(BlockRequest::WriteZeroes),
            opcode::DATASET_MANAGEMENT if command.word(11) & DEALLOCATE == 0 => Ok(BlockRequest::Nothing),
            opcode::DATASET_MANAGEMENT if (range_count * RANGE_LEN..=256 * RANGE_LEN).contains(&command.data_len()) => {
                Ok(BlockRequest::Deallocate(range_count))
            }
            opcode::DATASET_MANAGEMENT => Err(Status::INVALID_DATA_LEN),
            _ => return Err(Status::INVALID_OPCODE),
        };
        if command.namespace() == NAMESPACE { request } else { Err(Status::INVALID_NAMESPACE) }
    }

    /// Whether the host sends the command's buffer.
    pub fn needs_data(&self) -> bool {
        matches!(self, BlockRequest::Write(_) | BlockRequest::Deallocate(_))
    }

    fn is_change(&self) -> bool {
        !matches!(self, BlockRequest::Read(_) | BlockRequest::Nothing)
    }

    /// The byte ranges of the volume that this request zeroes.
    pub fn cleared(&self, data: &[u8], size: u64) -> Result<Vec<Range<u64>>, Status> {
        match self {
            BlockRequest::WriteZeroes(range) => Ok(vec![range.clone()]),
            BlockRequest::Deallocate(count) => {
                let ranges = data.as_chunks::<RANGE_LEN>().0.iter().take(*count);
                ranges.map(|range| bytes_of(u64_at(range, 8), u32_at(range, 4).into(), size)).collect()
            }
            _ => Ok(Vec::new()),
        }
    }
}

fn bytes_of(first_block: u64, count: u64, size: u64) -> Result<Range<u64>, Status> {
    let end = first_block.checked_add(count).filter(|end| *end <= size / BLOCK_SIZE).ok_or(Status::OUT_OF_RANGE)?;
    Ok(first_block * BLOCK_SIZE..end * BLOCK_SIZE)
}

/// Checks a command as it arrives, before its data is asked for.
pub(super) fn check(controller: &Controller, command: &Command) -> Result<BlockRequest, Status> {
    if !controller.has_volume() {
        return Err(Status::INACCESSIBLE);
    }
    match BlockRequest::parse(command, size_of(controller))? {
        request if request.is_change() && controller.subsystem.export.is_read_only => Err(Status::WRITE_PROTECTED),
        request => Ok(request),
    }
}

/// The volume size to check commands against. It takes the larger of the two known sizes, because another node may
/// already have told the host that the volume has grown.
fn size_of(controller: &Controller) -> u64 {
    controller.lease().map_or(0, |lease| lease.device().size()).max(controller.size())
}

/// Executes a request. Transient errors are retried for as long as the host keeps waiting, because a host would pass
/// them on to its file system.
pub(super) async fn perform(
    controller: &Controller,
    request: &BlockRequest,
    data: Bytes,
    is_queue_deleted: impl Fn() -> bool,
) -> Result<Completion, Status> {
    let cleared = request.cleared(&data, size_of(controller))?;
    let _running = controller.begin_command();
    while !controller.is_closed() && !is_queue_deleted() {
        if let Some(lease) = controller.lease() {
            match attempt(&lease, controller.subsystem.export.id, request, &data, &cleared).await {
                Ok(read) => return Ok(Completion::with_data(read)),
                Err(VolumeError::OutOfRange { end, .. }) if end > size_of(controller) => {
                    return Err(Status::OUT_OF_RANGE);
                }
                Err(VolumeError::OutOfRange { .. } | VolumeError::Unavailable(_)) => {}
                Err(VolumeError::NoSpace(_) | VolumeError::OverQuota(_)) => return Err(Status::CAPACITY_EXCEEDED),
                Err(VolumeError::ReadOnly | VolumeError::NotPrimary(_)) => return Err(Status::WRITE_PROTECTED),
                Err(VolumeError::Fenced(_) | VolumeError::NotFound(_) | VolumeError::Busy(_)) => {
                    controller.lose_volume()
                }
                Err(VolumeError::Disconnected(why)) => controller.close(&why),
                Err(error @ (VolumeError::Damaged(_) | VolumeError::Refused(_) | VolumeError::Stored { .. })) => {
                    tracing::warn!(volume = controller.subsystem.name, %error, "an NVMe command has failed");
                    return Err(if request.is_change() { Status::INTERNAL_ERROR } else { Status::UNRECOVERED_READ });
                }
            }
        }
        let _ = controller.platform.clock().timeout(RETRY_PAUSE, controller.closed()).await;
    }
    Err(Status::PATH_ERROR)
}

async fn attempt(
    lease: &Lease,
    export: u64,
    request: &BlockRequest,
    data: &Bytes,
    cleared: &[Range<u64>],
) -> Result<Bytes, VolumeError> {
    let attachment = lease.volume().map(|held| &held.attachment);
    attachment.map(|attachment| attachment.volume().pass(export)).transpose()?;
    match (request, attachment) {
        (BlockRequest::Read(range), _) => return lease.device().read(range.start, range.end - range.start).await,
        (BlockRequest::Nothing, _) => {}
        (_, None) => return Err(VolumeError::ReadOnly),
        (BlockRequest::Write(range), Some(attachment)) => {
            attachment.write_for(export, range.start, data.clone()).await?
        }
        (_, Some(attachment)) => {
            let clears = cleared.iter().map(|range| attachment.clear_for(export, range.start, range.end - range.start));
            // All are waited for, also after an error, or one could land after the host's next write.
            join_all(clears).await.into_iter().collect::<Result<(), _>>()?;
        }
    }
    Ok(Bytes::new())
}
