//! The columns of the tables of commands and queries, and the macro that turns a table into an enum. A row that lacks a column does
//! not compile.

use crate::effects::{Changes, Effects};
use crate::home::Home;
use crate::roles::Roles;

/// The properties of a command: its home, its feature level, the roles that may send it, and its effects.
#[derive(Clone, Copy, Debug)]
pub struct CommandRule<'a> {
    pub home: Home,
    /// The feature level since which the cluster knows it. Some of its fields may need a higher one.
    pub level: u64,
    /// The roles that may send it.
    pub callers: Roles,
    /// It makes the metadata larger, so it is refused while the disk of the metadata is nearly full.
    pub grows: bool,
    pub effects: Effects<'a>,
}

impl<'a> CommandRule<'a> {
    /// The rule of a command that carries one of another table. Apply refuses it if this release does not know that one.
    pub(crate) fn of_inner<T>(inner: &'a Option<T>, rule: fn(&'a T) -> CommandRule<'a>, level: u64) -> CommandRule<'a> {
        inner.as_ref().map_or((Home::Everywhere, level, GATEWAY, ALWAYS, Changes::NoDataset).into(), rule)
    }
}

impl<'a, E: Into<Effects<'a>>> From<(Home, u64, Roles, bool, E)> for CommandRule<'a> {
    fn from((home, level, callers, grows, effects): (Home, u64, Roles, bool, E)) -> CommandRule<'a> {
        CommandRule { home, level, callers, grows, effects: effects.into() }
    }
}

/// The properties of a query: its feature level and the roles that may send it.
#[derive(Clone, Copy, Debug)]
pub struct QueryRule {
    /// The feature level since which the cluster knows it.
    pub level: u64,
    /// The roles that may send it.
    pub callers: Roles,
}

impl From<(u64, Roles)> for QueryRule {
    fn from((level, callers): (u64, Roles)) -> QueryRule {
        QueryRule { level, callers }
    }
}

/// Only the leading metaserver itself.
pub(crate) const LEADER: Roles = Roles::NONE;
/// Servers of the S3 API, of volumes and of files.
pub(crate) const GATEWAY: Roles = Roles::GATEWAY;
/// Servers that store data or pass it on.
pub(crate) const MEMBERS: Roles = Roles::CHUNK.and(Roles::GATEWAY);
/// The roles in `MEMBERS`, and hosts of virtual machines. Such a host may only do to volumes what a block device needs.
pub(crate) const AND_HOSTS: Roles = MEMBERS.and(Roles::VOLUME);
/// Gateways, and hosts that mount tree buckets.
pub(crate) const MOUNTS: Roles = GATEWAY.and(Roles::MOUNT);
/// All that read and write chunks.
pub(crate) const CLIENTS: Roles = AND_HOSTS.and(Roles::MOUNT);
/// All that have a session.
pub(crate) const PROCESSES: Roles = CLIENTS.and(Roles::BACKUP);

/// Whether a command is refused when the metadata's disk is nearly full.
pub(crate) const GROWS: bool = true;
pub(crate) const ALWAYS: bool = false;

/// Defines an enum from its rows, and the message that carries one of them in the field named after `in`.
///
/// A row is `Name(Message) = number => columns;`. If its columns depend on the message, it names that with `as`. In place of a message
/// it can have a scalar with its protobuf type: `Name[uint64 u64]`.
macro_rules! operations {
    (
        $(#[$doc:meta])* pub struct $envelope:ident { $($fields:tt)* }
        $(#[$kind_doc:meta])* pub enum $kind:ident in $field:ident -> $rule:ty {$(
            $(#[$row_doc:meta])*
            $name:ident $(($message:ty))? $([$wire:ident $scalar:ty])? = $tag:tt $(as $body:ident)? => $($column:expr),+;
        )*}
    ) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, prost::Message)]
        pub struct $envelope {
            $($fields)*
            /// `None` if the operation is of a newer release.
            #[prost(oneof($kind), tags($($tag),*))]
            pub $field: Option<$kind>,
        }

        $(#[$kind_doc])*
        #[derive(PartialEq, prost::Oneof)]
        pub enum $kind {$(
            $(#[$row_doc])*
            $(#[prost(message, tag = $tag)] $name($message),)?
            $(#[prost($wire, tag = $tag)] $name($scalar),)?
        )*}

        // A derived `clone` would be compiled again in each crate that calls it, with those of all messages.
        impl Clone for $kind {
            #[inline(never)]
            fn clone(&self) -> $kind {
                match self {
                    $($kind::$name(message) => $kind::$name(Clone::clone(message)),)*
                }
            }
        }

        impl $kind {
            pub fn rule(&self) -> $rule {
                match self {
                    $($kind::$name($($body,)? ..) => ($($column),+).into(),)*
                }
            }

            pub fn name(&self) -> &'static str {
                match self {
                    $($kind::$name(_) => stringify!($name),)*
                }
            }
        }
    };
}

pub(crate) use operations;
