//! The property Controller Configuration, by which a host enables a controller, resets it and shuts it down.

use super::command::Status;

const ENABLED: u32 = 1;
const SHUTDOWN: u32 = 0b11 << 14;
/// The command set, the page size and the arbitration. The controller offers only the value 0 of each.
const CHOICES: u32 = 0x3ff << 4;

#[derive(Clone, Copy, Default)]
pub(super) struct Configuration(u32);

impl Configuration {
    /// The configuration after a host has written `bits`. Only a reset ends a shutdown.
    pub(super) fn changed_to(self, bits: u32) -> Result<Configuration, Status> {
        // Entries have 2^6 and 2^4 bytes, and a host need not say so.
        let has_known_entries = matches!(bits >> 16 & 0xf, 0 | 6) && matches!(bits >> 20 & 0xf, 0 | 4);
        let next = Configuration(bits);
        if bits & SHUTDOWN == SHUTDOWN || next.is_enabled() && (bits & CHOICES != 0 || !has_known_entries) {
            return Err(Status::INVALID_FIELD);
        }
        if self.is_enabled() && self.is_shut_down() && next.takes_commands() {
            return Err(Status::OUT_OF_SEQUENCE);
        }
        Ok(next)
    }

    pub(super) fn bits(self) -> u32 {
        self.0
    }

    pub(super) fn takes_commands(self) -> bool {
        self.is_enabled() && !self.is_shut_down()
    }

    /// The property Controller Status. A reset or a shutdown is not complete while an earlier command could still write.
    pub(super) fn status(self, has_earlier_commands: bool) -> u32 {
        const SHUTTING_DOWN: u32 = 0b01 << 2;
        const SHUT_DOWN: u32 = 0b10 << 2;
        let ready = u32::from(self.is_enabled() || has_earlier_commands);
        match self.is_shut_down() {
            true if has_earlier_commands => ready | SHUTTING_DOWN,
            true => ready | SHUT_DOWN,
            false => ready,
        }
    }

    fn is_enabled(self) -> bool {
        self.0 & ENABLED != 0
    }

    fn is_shut_down(self) -> bool {
        self.0 & SHUTDOWN != 0
    }
}
