//! The commands of the admin queue. None of them waits for anything.

use std::time::Duration;

use super::command::{
    ALL_NAMESPACES, Command, Completion, IO_QUEUES_MAX, NAMESPACE, QUEUE_SIZE_MAX, Status, fabrics, opcode,
};
use super::controller::Controller;
use super::events::Notice;
use super::identify;

const LOG_LEN_MAX: usize = 16 << 10;

mod property {
    pub const CAPABILITIES: u32 = 0x00;
    pub const VERSION: u32 = 0x08;
    pub const CONFIGURATION: u32 = 0x14;
    pub const STATUS: u32 = 0x1c;
}

mod feature {
    pub const QUEUES: u8 = 0x07;
    pub const EVENTS: u8 = 0x0b;
    pub const KEEP_ALIVE: u8 = 0x0f;
    /// These bits ask for another value than the current one: the default, the saved one, or what can be changed.
    pub const SELECT: u32 = 0b111 << 8;
}

/// Executes any admin command except Asynchronous Event Request.
pub(super) fn answer(controller: &Controller, command: &Command) -> Result<Completion, Status> {
    match command.opcode() {
        opcode::FABRICS => access_property(controller, command),
        opcode::KEEP_ALIVE => Ok(Completion::DONE),
        _ if !controller.configuration().takes_commands() => Err(Status::OUT_OF_SEQUENCE),
        opcode::IDENTIFY => fill(command, identify::LEN, identify(controller, command)?),
        opcode::GET_LOG_PAGE => log_page(controller, command),
        opcode::SET_FEATURES => set_feature(controller, command),
        opcode::GET_FEATURES if command.word(10) & feature::SELECT != 0 => Err(Status::INVALID_FIELD),
        opcode::GET_FEATURES => get_feature(controller, command),
        // 1: the command was not aborted.
        opcode::ABORT => Ok(Completion::with_result(1u8)),
        _ => Err(Status::INVALID_OPCODE),
    }
}

fn access_property(controller: &Controller, command: &Command) -> Result<Completion, Status> {
    // Contiguous queues, ready within 7.5 s, the NVM command set.
    const CAPABILITIES: u64 = (QUEUE_SIZE_MAX as u64 - 1) | 1 << 16 | 15 << 24 | 1 << 37;
    let configuration = controller.configuration();
    let has_four_bytes = command.word(10) & 0b111 == 0;
    match (command.fabrics_type(), command.word(11)) {
        (Some(fabrics::GET_PROPERTY), property::CAPABILITIES) => Ok(Completion::with_result(CAPABILITIES)),
        (Some(fabrics::GET_PROPERTY), property::VERSION) => Ok(Completion::with_result(identify::VERSION)),
        (Some(fabrics::GET_PROPERTY), property::CONFIGURATION) => Ok(Completion::with_result(configuration.bits())),
        (Some(fabrics::GET_PROPERTY), property::STATUS) => Ok(Completion::with_result(controller.status())),
        (Some(fabrics::SET_PROPERTY), property::CONFIGURATION) if has_four_bytes => {
            controller.configure(configuration.changed_to(command.word(12))?);
            Ok(Completion::DONE)
        }
        (Some(fabrics::GET_PROPERTY | fabrics::SET_PROPERTY), _) => Err(Status::INVALID_FIELD),
        (Some(fabrics::CONNECT), _) => Err(Status::OUT_OF_SEQUENCE),
        _ => Err(Status::INVALID_OPCODE),
    }
}

fn identify(controller: &Controller, command: &Command) -> Result<Vec<u8>, Status> {
    const NAMESPACE_DATA: u8 = 0;
    const CONTROLLER_DATA: u8 = 1;
    const NAMESPACES_AFTER: u8 = 2;
    const DESCRIPTORS: u8 = 3;
    const NAMESPACE_OF_COMMAND_SET: u8 = 5;
    const CONTROLLER_OF_COMMAND_SET: u8 = 6;
    let is_other_command_set = command.word(11) >> 24 != 0;
    match (command.word(10) as u8, command.namespace()) {
        (NAMESPACE_OF_COMMAND_SET | CONTROLLER_OF_COMMAND_SET, _) if is_other_command_set => Err(Status::INVALID_FIELD),
        (CONTROLLER_DATA, _) => Ok(identify::controller(controller)),
        (NAMESPACE_DATA, NAMESPACE) => Ok(identify::namespace(controller)),
        (DESCRIPTORS, NAMESPACE) => Ok(identify::descriptors(controller)),
        (NAMESPACES_AFTER, 0) => Ok(NAMESPACE.to_le_bytes().to_vec()),
        (NAMESPACES_AFTER | CONTROLLER_OF_COMMAND_SET, _) | (NAMESPACE_OF_COMMAND_SET, NAMESPACE) => Ok(Vec::new()),
        (NAMESPACE_DATA | DESCRIPTORS | NAMESPACE_OF_COMMAND_SET, _) => Err(Status::INVALID_NAMESPACE),
        _ => Err(Status::INVALID_FIELD),
    }
}

fn log_page(controller: &Controller, command: &Command) -> Result<Completion, Status> {
    const RETAIN_EVENT: u32 = 1 << 15;
    const OFFSET_IS_INDEX: u32 = 1 << 23;
    let mut page = whole_log_page(controller, command)?;
    let words = (command.word(10) >> 16 | command.word(11) << 16) as usize + 1;
    let offset = command.two_words(12);
    let is_in_page = offset.is_multiple_of(4) && offset <= page.len() as u64 && command.word(14) & OFFSET_IS_INDEX == 0;
    if words > LOG_LEN_MAX / 4 || !is_in_page {
        return Err(Status::INVALID_FIELD);
    }
    let completion = fill(command, words * 4, page.split_off(offset as usize))?;
    let notice = Notice::ALL.into_iter().find(|notice| notice.log_page() == command.word(10) as u8);
    if let Some(notice) = notice.filter(|_| command.word(10) & RETAIN_EVENT == 0) {
        controller.events.read(notice);
    }
    Ok(completion)
}

fn whole_log_page(controller: &Controller, command: &Command) -> Result<Vec<u8>, Status> {
    const ERRORS: u8 = 1;
    const HEALTH: u8 = 2;
    const FIRMWARE: u8 = 3;
    const ONLY_GROUPS: u32 = 1 << 8;
    let padded = |mut page: Vec<u8>, len| {
        page.resize(len, 0);
        page
    };
    Ok(match command.word(10) as u8 {
        ERRORS => vec![0; 64],
        FIRMWARE => vec![0; 512],
        HEALTH if [0, NAMESPACE, ALL_NAMESPACES].contains(&command.namespace()) => padded(identify::health(), 512),
        HEALTH => return Err(Status::INVALID_NAMESPACE),
        id if id == Notice::SizeChanged.log_page() => {
            let changed = if controller.events.is_unread(Notice::SizeChanged) { NAMESPACE } else { 0 };
            padded(changed.to_le_bytes().to_vec(), 4096)
        }
        id if id == Notice::PathChanged.log_page() => {
            identify::path_state(controller, command.word(10) & ONLY_GROUPS == 0)
        }
        _ => return Err(Status::INVALID_LOG_PAGE),
    })
}

/// Fills the host's buffer, which must have `len` bytes, with `data` and zeroes.
fn fill(command: &Command, len: usize, mut data: Vec<u8>) -> Result<Completion, Status> {
    if command.data_len() != len {
        return Err(Status::INVALID_DATA_LEN);
    }
    data.resize(len, 0);
    Ok(Completion::with_data(data))
}

fn set_feature(controller: &Controller, command: &Command) -> Result<Completion, Status> {
    const SAVE: u32 = 1 << 31;
    if command.word(10) & SAVE != 0 {
        return Err(Status::NOT_SAVEABLE);
    }
    let queue_counts = [command.word(11) as u16, (command.word(11) >> 16) as u16];
    match command.word(10) as u8 {
        feature::QUEUES if !queue_counts.contains(&u16::MAX) => {}
        feature::EVENTS => controller.events.enable(command.word(11)),
        feature::KEEP_ALIVE => controller.keep_alive.set(Duration::from_millis(command.word(11).into())),
        _ => return Err(Status::INVALID_FIELD),
    }
    get_feature(controller, command)
}

fn get_feature(controller: &Controller, command: &Command) -> Result<Completion, Status> {
    let last_queue = u32::from(IO_QUEUES_MAX - 1);
    Ok(Completion::with_result(match command.word(10) as u8 {
        feature::QUEUES => last_queue << 16 | last_queue,
        feature::EVENTS => controller.events.enabled(),
        feature::KEEP_ALIVE => controller.keep_alive.get().as_millis() as u32,
        _ => return Err(Status::INVALID_FIELD),
    }))
}
