//! Publishes messages to NATS, AMQP 0-9-1 and Kafka, on `platform`'s sockets.
//!
//! It keeps no queue and repeats nothing: the caller has the messages, and sends them again after an error.
//!
//! Invariants: a message counts as published only when the broker has confirmed it; no message is sent while an earlier one with the
//! same key is unconfirmed; what a broker sends is bounded in size and time.

pub mod publisher;
pub mod settings;

pub mod wire;

mod amqp;
pub mod kafka;
mod nats;
