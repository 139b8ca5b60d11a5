//! Asynchronous event notifications. The host leaves Asynchronous Event Requests outstanding, and each notice completes
//! one of them.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

/// Requests that a host may have outstanding.
pub(super) const REQUESTS_MAX: usize = 4;

/// Completes an outstanding request with this result.
pub(super) type EventRequest = Box<dyn FnOnce(u32)>;

#[derive(Clone, Copy)]
pub(super) enum Notice {
    SizeChanged,
    PathChanged,
}

impl Notice {
    pub(super) const ALL: [Notice; 2] = [Notice::PathChanged, Notice::SizeChanged];

    /// The notice's bit in the masks by which a controller advertises notices and a host enables them.
    pub(super) fn bit(self) -> u32 {
        match self {
            Notice::SizeChanged => 1 << 8,
            Notice::PathChanged => 1 << 11,
        }
    }

    /// The log page that has the details.
    pub(super) fn log_page(self) -> u8 {
        match self {
            Notice::SizeChanged => 0x04,
            Notice::PathChanged => 0x0c,
        }
    }

    fn result(self) -> u32 {
        const TYPE_NOTICE: u8 = 2;
        let information = match self {
            Notice::SizeChanged => 0,
            Notice::PathChanged => 3,
        };
        u32::from_le_bytes([TYPE_NOTICE, information, self.log_page(), 0])
    }
}

/// The notices of one controller. One that cannot be delivered yet waits.
#[derive(Default)]
pub(super) struct Events {
    enabled: Cell<u32>,
    undelivered: Cell<u32>,
    unread: Cell<u32>,
    requests: RefCell<VecDeque<EventRequest>>,
}

impl Events {
    pub(super) fn enabled(&self) -> u32 {
        self.enabled.get()
    }

    pub(super) fn enable(&self, bits: u32) {
        self.enabled.set(bits);
        self.deliver();
    }

    /// Returns false if there are too many.
    pub(super) fn request(&self, complete: EventRequest) -> bool {
        let has_room = self.requests.borrow().len() < REQUESTS_MAX;
        if has_room {
            self.requests.borrow_mut().push_back(complete);
            self.deliver();
        }
        has_room
    }

    pub(super) fn raise(&self, notice: Notice) {
        self.undelivered.set(self.undelivered.get() | notice.bit());
        self.unread.set(self.unread.get() | notice.bit());
        self.deliver();
    }

    /// The host reads the notice's log page.
    pub(super) fn read(&self, notice: Notice) {
        self.undelivered.set(self.undelivered.get() & !notice.bit());
        self.unread.set(self.unread.get() & !notice.bit());
    }

    /// Whether the notice was raised since the host last read its log page.
    pub(super) fn is_unread(&self, notice: Notice) -> bool {
        self.unread.get() & notice.bit() != 0
    }

    pub(super) fn drop_requests(&self) {
        self.requests.take();
    }

    fn deliver(&self) {
        for notice in Notice::ALL {
            if self.undelivered.get() & self.enabled.get() & notice.bit() != 0 {
                let Some(complete) = self.requests.borrow_mut().pop_front() else { return };
                self.undelivered.set(self.undelivered.get() & !notice.bit());
                complete(notice.result());
            }
        }
    }
}
