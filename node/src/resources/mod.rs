//! What the machine gives the process: memory, processor time, file descriptors and trusted certificate authorities.

pub mod descriptors;
pub mod memory;
pub mod memory_release;
pub mod processor;
pub mod system_roots;
