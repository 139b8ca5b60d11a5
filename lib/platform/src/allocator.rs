//! Makes jemalloc the allocator of every program that links this crate. RocksDB's C++ code keeps the system's
//! allocator.
//!
//! It is declared in this crate and not beside `main`, because the program's own crate is compiled without optimisation
//! (see the profiles in `Cargo.toml`), and every allocation of all crates goes through the few lines that the attribute
//! generates.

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
