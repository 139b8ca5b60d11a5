//! A log entry that cannot be applied. Every replica fails at the same one, so the failure names its index and the way out.
//!
//! A panic in `apply` stops the replica and not the process. A node applies its log as it starts, so a process that ended
//! there could never hear of the recovery that leaves the entry out. The state stays sound, because `apply` changes only
//! its transaction, which the caller drops.
//!
//! An entry that reads damaged rows is no such entry: the other replicas apply it (`damaged_state`).

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::store::StoreFault;

/// What an operator does about a damaged replica that no other can refill.
pub const REMEDY_FOR_DAMAGE: &str = "If no majority of sound replicas is left to refill it, stop the server and run `bixi meta \
                                     recover DIR...`, with `--from BACKUP` if there is a backup of the metadata; see \
                                     docs/runbooks/replica-damaged.md";

/// Runs a step of applying the entry at `index`. After an error the caller must not write its transaction.
pub(crate) fn at_entry<T>(index: u64, step: impl FnOnce() -> Result<T, StoreFault>) -> Result<T, StoreFault> {
    let why = match catch_unwind(AssertUnwindSafe(step)) {
        Ok(Ok(done)) => return Ok(done),
        Ok(Err(StoreFault(why))) => why,
        Err(panic) => {
            let formatted = panic.downcast_ref::<String>().map(String::as_str);
            let message = formatted.or_else(|| panic.downcast_ref::<&str>().copied());
            format!("the program has panicked: {}", message.unwrap_or("there is no message"))
        }
    };
    if StoreFault(why.clone()).is_damage() {
        return Err(StoreFault(format!("{why}. Log entry {index} needs them. {REMEDY_FOR_DAMAGE}")));
    }
    Err(StoreFault(format!(
        "log entry {index} cannot be applied: {why}. If every replica fails at this entry, stop all nodes and run \
         `bixi meta recover DIR... --stop-before {index}`; see docs/runbooks/entry-fails.md"
    )))
}

#[cfg(test)]
mod tests {
    use super::at_entry;

    #[test]
    fn a_panic_becomes_a_fault_that_names_the_entry_and_the_next_step() {
        let fault = at_entry::<()>(41, || panic!("a count is negative")).expect_err("a fault").to_string();
        for part in ["log entry 41 ", "a count is negative", "--stop-before 41`"] {
            assert!(fault.contains(part), "{fault}");
        }
    }
}
