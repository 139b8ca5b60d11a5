//! The allocator of every program here, by being linked: jemalloc. RocksDB's C++ keeps the system's.
//!
//! It stands in this crate and not beside `main`, because the program's own crate is compiled without optimisation (see
//! the profiles in `Cargo.toml`), and each allocation of all crates goes through the few lines that the attribute
//! writes.

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Returns the freed pages of both allocators to the system. It may take some milliseconds.
pub fn release_freed() {
    use std::ptr::null_mut;
    // SAFETY: this control reads and writes no value. Arena 4096 stands for all arenas.
    unsafe { tikv_jemalloc_sys::mallctl(c"arena.4096.purge".as_ptr(), null_mut(), null_mut(), null_mut(), 0) };
    // SAFETY: it has no preconditions.
    #[cfg(target_env = "gnu")]
    unsafe {
        libc::malloc_trim(0)
    };
}
