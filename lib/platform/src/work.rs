//! The kinds of work for which a simulation with prices charges a reactor its time. A real machine ignores such charges.

use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Work {
    /// A task runs once.
    Poll,
    /// A message from another reactor is taken out of the mailbox. The price includes sending it.
    Message,
    /// A system call that writes to a connection.
    Send,
    /// A system call that reads from a connection.
    Receive,
    /// Copying, encrypting and checking 1 KiB that is sent or received.
    NetworkKib,
    /// A read, write or flush is given to a disk, and its result is taken.
    DiskCall,
    /// Copying and checking 1 KiB that is read from a disk or written to one.
    DiskKib,
    /// The leader admits a command and encodes it.
    Proposal,
    /// A replica stores one entry in its log and applies it.
    Apply,
    /// The same for a change of a tree. A leader pays it twice, since it first tries which cached units the change touches.
    TreeChange,
    /// The rows of a query are read.
    Lookup,
    /// Raft takes in one message.
    RaftMessage,
    /// A gateway parses, authorizes and answers an S3 request.
    S3Request,
    /// A gateway receives, hashes and encodes 1 KiB of an upload.
    UploadKib,
}

/// How long one unit of each kind of work takes.
pub type Prices = fn(Work) -> Duration;
