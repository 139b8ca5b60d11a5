//! The history of clients' requests and responses, which is the input of the linearizability check.

use std::cell::RefCell;

use platform::clock::Instant;

/// What a client asked of one key. Values are unique numbers; 0 never is one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ask {
    Put {
        value: u64,
    },
    /// Write if the key is absent.
    PutAbsent {
        value: u64,
    },
    /// Write if the key has the expected value.
    PutMatch {
        value: u64,
        expected: u64,
    },
    Delete,
    /// Delete if the key has the expected value.
    DeleteMatch {
        expected: u64,
    },
    /// Read (also a row of a listing).
    Read,
}

/// The response that the client received.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Response {
    /// A put succeeded.
    Done,
    /// A delete succeeded; whether the key existed.
    Existed(bool),
    /// A read: the value, `None` if absent.
    Value(Option<u64>),
    /// The condition did not hold; the key exists.
    Precondition,
    /// The condition asks for a key that does not exist.
    NoKey,
}

#[derive(Clone, Debug)]
pub struct Operation {
    pub worker: u32,
    pub key: u32,
    pub ask: Ask,
    pub start: Instant,
    /// When the response arrived. `None` means that it never did, so the operation may have taken effect or may still
    /// do so.
    pub end: Option<Instant>,
    pub response: Option<Response>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Handle(usize);

/// Everything that was asked, in order of start.
#[derive(Default)]
pub struct History {
    operations: RefCell<Vec<Operation>>,
    /// Size of each value in bytes, by number.
    sizes: RefCell<Vec<u64>>,
}

impl History {
    pub fn new() -> History {
        // Number 0 means "absent".
        History { operations: RefCell::default(), sizes: RefCell::new(vec![0]) }
    }

    pub fn new_value(&self, size: u64) -> u64 {
        let mut sizes = self.sizes.borrow_mut();
        sizes.push(size);
        sizes.len() as u64 - 1
    }

    /// Size of a value in bytes; `None` if it was never made.
    pub fn size_of(&self, value: u64) -> Option<u64> {
        if value == 0 { None } else { self.sizes.borrow().get(value as usize).copied() }
    }

    pub fn start(&self, worker: u32, key: u32, ask: Ask, now: Instant) -> Handle {
        let mut operations = self.operations.borrow_mut();
        operations.push(Operation { worker, key, ask, start: now, end: None, response: None });
        Handle(operations.len() - 1)
    }

    pub fn end(&self, handle: Handle, response: Response, now: Instant) {
        let mut operations = self.operations.borrow_mut();
        let operation = &mut operations[handle.0];
        operation.end = Some(now);
        operation.response = Some(response);
    }

    /// An operation that began and ended (rows of listings, final reads).
    pub fn note(&self, operation: Operation) {
        self.operations.borrow_mut().push(operation);
    }

    pub fn len(&self) -> usize {
        self.operations.borrow().len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The operations on one key, except unanswered reads, which constrain nothing.
    pub fn of_key(&self, key: u32) -> Vec<Operation> {
        let operations = self.operations.borrow();
        let says = |operation: &&Operation| {
            operation.key == key && (operation.response.is_some() || operation.ask != Ask::Read)
        };
        operations.iter().filter(says).cloned().collect()
    }

    /// The highest key number used, plus one.
    pub fn key_count(&self) -> u32 {
        self.operations.borrow().iter().map(|operation| operation.key + 1).max().unwrap_or(0)
    }
}
