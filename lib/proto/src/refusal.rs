//! Why apply refuses a command, and the number that each reason has in an outcome.
//!
//! Outcomes are stored and their hashes compared between replicas, so neither a number nor a text may ever change.

use crate::tree::errno::Errno;

const INVALID_PART: u32 = 7;
const PART_TOO_SMALL: u32 = 9;

macro_rules! refusals {
    ($($(#[$doc:meta])* $name:ident = $code:literal,)*) => {
        /// Why a command was refused. A text for operators travels beside it; no program reads that.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Refusal {
            $($(#[$doc])* $name,)*
            /// The part was never uploaded, or has another ETag or checksum.
            InvalidPart { number: u32 },
            /// A part other than the last is below 5 MiB.
            PartTooSmall { number: u32, size: u64 },
            /// An operation on a tree failed.
            Tree(Errno),
            /// A newer release has refused for a reason that this one does not know.
            Unknown { code: u32 },
        }

        impl Refusal {
            /// Encodes the refusal as the code and the text of an outcome. A refusal that carries values stores them in
            /// place of `text`.
            pub(crate) fn encode(self, text: String) -> (u32, String) {
                match self {
                    $(Refusal::$name => ($code, text),)*
                    Refusal::InvalidPart { number } => (INVALID_PART, number.to_string()),
                    Refusal::PartTooSmall { number, size } => (PART_TOO_SMALL, format!("{number} {size}")),
                    Refusal::Tree(errno) => (errno.code(), text),
                    Refusal::Unknown { code } => (code, text),
                }
            }

            /// `None` if the command was carried out. Malformed values read as 0.
            pub(crate) fn decode(code: u32, text: &str) -> Option<Refusal> {
                Some(match code {
                    0 => return None,
                    $($code => Refusal::$name,)*
                    INVALID_PART => Refusal::InvalidPart { number: text.parse().unwrap_or(0) },
                    PART_TOO_SMALL => {
                        let (number, size) = text.split_once(' ').unwrap_or((text, "0"));
                        Refusal::PartTooSmall { number: number.parse().unwrap_or(0), size: size.parse().unwrap_or(0) }
                    }
                    _ => Errno::of_code(code).map_or(Refusal::Unknown { code }, Refusal::Tree),
                })
            }
        }
    };
}

refusals! {
    NoBucket = 1,
    BucketExists = 2,
    BucketYours = 3,
    BucketNotEmpty = 4,
    NoKey = 5,
    NoUpload = 6,
    PartOrder = 8,
    Precondition = 10,
    NoSession = 11,
    /// The chunk is marked for deletion, gone, or not in the state that the command expects.
    Chunk = 12,
    Epoch = 13,
    NoAccessKey = 14,
    /// The session has acknowledged this sequence number, so its outcome is gone.
    BelowFloor = 15,
    /// The session has used this sequence number for another command.
    OtherBody = 16,
    TooManyOutstanding = 17,
    Exists = 18,
    Malformed = 19,
    Disk = 20,
    NotInitialised = 21,
    NoDisk = 22,
    NoBackup = 23,
    /// The state of a bucket or volume in the trash does not allow this command.
    Trash = 30,
    NoVolume = 40,
    /// Attached by another session.
    VolumeBusy = 41,
    /// Another owner has taken the volume over, or it was detached.
    VolumeFenced = 42,
    NoExport = 43,
    /// Object lock protects the version.
    Locked = 50,
    Quota = 51,
    /// The bucket's kind, versioning or object lock does not allow it.
    BucketState = 52,
    /// The version was replaced or deleted since the sender read it.
    Replaced = 53,
    /// The account or the bucket settings have changed since the sender read them to authorize the request.
    OldGeneration = 60,
    NoKmsKey = 70,
    /// The KMS key may not be changed in this way.
    KmsKeyState = 71,
    /// A mount may cache what the command would change. The leader recalls it and proposes again; no client sees this.
    NotRecalled = 80,
    /// The session has ended, and no attempt of this command was applied. Only a session that keeps its outcomes is told so.
    NeverApplied = 81,
    /// The bucket, the volume or the accounts are mirrored, and this site is not their primary.
    NotPrimary = 90,
    /// The state of the pair of sites or of the dataset does not allow this command.
    SiteState = 91,
    NoDataset = 92,
    NoRemote = 95,
    /// The state of the remote, of its backup plan or of its job does not allow this command.
    RemoteState = 96,
}
