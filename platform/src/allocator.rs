//! The allocator of every program here, by being linked: jemalloc. RocksDB's C++ keeps the system's.
//!
//! It stands in this crate and not beside `main`, because the program's own crate is compiled without optimisation (see
//! the profiles in `Cargo.toml`), and each allocation of all crates goes through the few lines that the attribute
//! writes.

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;
