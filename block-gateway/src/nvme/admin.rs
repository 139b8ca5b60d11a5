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
}

/// Executes any admin command except Asynchronous Event Request.
pub(super) fn answer(controller: &Controller, command: &Command) -> Result<Completion, Status> {
    match command.opcode() {
        opcode::FABRICS => access_property(controller, command),
        opcode::KEEP_ALIVE => Ok(Completion::DONE),
        _ if !controller.is_enabled() => Err(Status::OUT_OF_SEQUENCE),
        opcode::IDENTIFY => fill(command, identify::LEN, identify(controller, command)?),
        opcode::GET_LOG_PAGE => log_page(controller, command),
        opcode::SET_FEATURES => set_feature(controller, command),
        opcode::GET_FEATURES => get_feature(controller, command),
        // 1: the command was not aborted.
        opcode::ABORT => Ok(Completion::with_result(1u8)),
        _ => Err(Status::INVALID_OPCODE),
    }
}

fn access_property(controller: &Controller, command: &Command) -> Result<Completion, Status> {
    // Contiguous queues, ready within 7.5 s, the NVM command set.
    const CAPABILITIES: u64 = (QUEUE_SIZE_MAX as u64 - 1) | 1 << 16 | 15 << 24 | 1 << 37;
    const SHUT_DOWN: u32 = 0b11 << 14;
    const IS_SHUT_DOWN: u32 = 0b10 << 2;
    let configuration = controller.configuration.get();
    match (command.fabrics_type(), command.word(11)) {
        (Some(fabrics::GET_PROPERTY), property::CAPABILITIES) => Ok(Completion::with_result(CAPABILITIES)),
        (Some(fabrics::GET_PROPERTY), property::VERSION) => Ok(Completion::with_result(identify::VERSION)),
        (Some(fabrics::GET_PROPERTY), property::CONFIGURATION) => Ok(Completion::with_result(configuration)),
        (Some(fabrics::GET_PROPERTY), property::STATUS) => {
            let shutdown = if configuration & SHUT_DOWN == 0 { 0 } else { IS_SHUT_DOWN };
            Ok(Completion::with_result(u32::from(controller.is_enabled()) | shutdown))
        }
        (Some(fabrics::SET_PROPERTY), property::CONFIGURATION) => {
            controller.configuration.set(command.word(12));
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
    match (command.word(10) as u8, command.namespace()) {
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
    const ERRORS: u8 = 1;
    const HEALTH: u8 = 2;
    const FIRMWARE: u8 = 3;
    const ONLY_GROUPS: u32 = 1 << 8;
    let words = (command.word(10) >> 16 | command.word(11) << 16) as usize + 1;
    let mut page = match command.word(10) as u8 {
        ERRORS | FIRMWARE => Vec::new(),
        HEALTH if [0, NAMESPACE, ALL_NAMESPACES].contains(&command.namespace()) => identify::health(),
        HEALTH => return Err(Status::INVALID_NAMESPACE),
        id if id == Notice::SizeChanged.log_page() => {
            if controller.events.read(Notice::SizeChanged) {
                NAMESPACE.to_le_bytes().to_vec()
            } else {
                Vec::new()
            }
        }
        id if id == Notice::PathChanged.log_page() => {
            controller.events.read(Notice::PathChanged);
            identify::path_state(controller, command.word(10) & ONLY_GROUPS == 0)
        }
        _ => return Err(Status::INVALID_LOG_PAGE),
    };
    if words > LOG_LEN_MAX / 4 {
        return Err(Status::INVALID_FIELD);
    }
    let offset = command.two_words(12).min(page.len() as u64);
    fill(command, words * 4, page.split_off(offset as usize))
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
    match command.word(10) as u8 {
        feature::QUEUES => {}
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
