//! The code that encodes and decodes messages, compiled here and in no other crate.
//!
//! prost's functions are generic, so each crate that called them would compile them again, for a message and for all that
//! it contains. The methods of [`crate::Encodable`] are not generic. `messages` lists the types that have them.

pub mod buffers;
mod messages;
#[cfg(test)]
mod tests;
