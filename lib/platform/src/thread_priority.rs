//! Lets a thread with long background work give way to the threads that serve requests, when the cores are all busy.

/// Raises the calling thread's nice value by `steps`, up to the system's limit. Each step takes a fifth from its share of a
/// contended core. Threads that it starts afterwards inherit the value.
///
/// An unprivileged process cannot take this back, so it is only for a thread that was started for such work, never for a reactor
/// or a thread of a pool. If the system refuses, the thread keeps its priority.
pub fn lower_for_this_thread(steps: u8) {
    // SAFETY: it takes and returns plain numbers. Linux keeps a nice value for each thread.
    unsafe { libc::nice(steps.into()) };
}

#[cfg(test)]
mod tests {
    const NICE_MAX: i32 = 19;

    fn own_nice_value() -> i32 {
        let status = std::fs::read_to_string("/proc/thread-self/stat").expect("status of the thread");
        let (_, after_name) = status.rsplit_once(") ").expect("name");
        after_name.split(' ').nth(16).expect("field").parse().expect("number")
    }

    #[test]
    fn only_the_calling_thread_and_those_that_it_starts_give_way() {
        let before = own_nice_value();
        let lowered = std::thread::spawn(|| {
            super::lower_for_this_thread(3);
            [own_nice_value(), std::thread::spawn(own_nice_value).join().expect("inner thread")]
        });
        assert_eq!(lowered.join().expect("thread"), [NICE_MAX.min(before + 3); 2]);
        assert_eq!(own_nice_value(), before);
    }
}
