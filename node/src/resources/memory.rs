//! How much memory this process may use, and what it sets aside for what.
//!
//! The limit is the machine's memory, or less if the process lives in a control group with a limit. The shares are
//! upper bounds, which are not all reached at once; the rest is for indexes and untracked allocations.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Shares {
    /// Bytes of chunks kept for hot reads.
    pub cache: u64,
    /// Bytes of the index of the cache of cold data.
    pub cold_index: u64,
    /// Bytes that S3 bodies in flight may hold.
    pub bodies: u64,
    /// Connections of S3 clients, each of which may have its buffers full.
    pub connections: usize,
    /// Bytes of payloads that calls of other processes may hold.
    pub calls: usize,
    /// Bytes that repairs and other background jobs may hold.
    pub jobs: u64,
    /// Bytes of checksum tables that each store keeps.
    pub tables: usize,
    /// Bytes of a memtable of each metadata replica.
    pub memtable: u64,
    /// Bytes of the metadata's cached blocks, indexes and filters, for all replicas together.
    pub state_cache: usize,
    /// Reactors by default, each of which keeps buffers for reuse.
    pub reactors: usize,
}

const MIB: u64 = 1 << 20;
/// Bytes of a connection's buffers: the request head, raw and parsed, and what TLS has read ahead.
const CONNECTION: u64 = 256 << 10;
/// Up to this limit the shares are capped. Memory beyond it is shared out in smaller parts, without a cap.
const LARGE: u64 = 32 << 30;
/// Stands for the limit of a process that cannot find out its own.
const UNKNOWN: u64 = u64::MAX;

/// The shares of this process.
pub fn shares() -> Shares {
    shares_of(limit(&read("/proc/meminfo"), &read("/proc/self/cgroup"), &|path| read(path)))
}

fn shares_of(limit: u64) -> Shares {
    let extra = if limit == UNKNOWN { 0 } else { limit.saturating_sub(LARGE) };
    let size = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
    Shares {
        cache: (limit / 8).clamp(8 * MIB, 256 * MIB) + extra / 16,
        cold_index: limit / 32,
        bodies: (limit / 4).clamp(16 * MIB, 2048 * MIB) + extra / 32,
        connections: size((limit / 8 / CONNECTION).max(64)),
        calls: size((limit / 8).clamp(16 * MIB, 256 * MIB) + extra / 256),
        jobs: (limit / 16).min(client::background::MEMORY_BYTES) + extra / 64,
        tables: size((limit / 128).clamp(MIB, 16 * MIB) + extra / 8192),
        // It does not grow further, because on a full disk its flush must fit into the reserve.
        memtable: (limit / 128).min(48 * MIB),
        state_cache: size((limit / 8).clamp(16 * MIB, 4096 * MIB) + extra / 8),
        reactors: size((limit / (256 * MIB)).max(1)),
    }
}

#[expect(clippy::disallowed_methods, reason = "the process looks at itself")]
fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// The least of the machine's memory and the limits of all control groups around the process.
pub fn limit(meminfo: &str, groups: &str, file: &dyn Fn(&str) -> String) -> u64 {
    let total =
        meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:")?.trim().strip_suffix(" kB")?.parse().ok());
    let mut limit = total.map_or(UNKNOWN, |kib: u64| kib * 1024);
    for line in groups.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else { continue };
        let (root, name) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            some if some.split(',').any(|one| one == "memory") => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            _ => continue,
        };
        let mut path = path.trim_end_matches('/');
        loop {
            // "max", or an absent file, is no limit.
            if let Ok(bytes) = file(&format!("{root}{path}/{name}")).trim().parse::<u64>() {
                limit = limit.min(bytes);
            }
            match path.rfind('/') {
                Some(at) => path = &path[..at],
                None => break,
            }
        }
    }
    limit
}

#[cfg(test)]
mod tests {
    use super::{MIB, Shares, UNKNOWN, limit, shares_of};

    const GIB: u64 = 1 << 30;
    const MEMINFO: &str = "MemTotal:       1000000 kB\nMemFree: 1 kB\n";

    #[test]
    fn the_tightest_limit_around_the_process_counts() {
        let files = |path: &str| match path {
            "/sys/fs/cgroup/memory/a/memory.limit_in_bytes" => "5000\n".to_owned(),
            "/sys/fs/cgroup/memory/a/b/memory.limit_in_bytes" => "9223372036854771712\n".to_owned(),
            "/sys/fs/cgroup/c/memory.max" => "max\n".to_owned(),
            "/sys/fs/cgroup/memory.max" => "7000\n".to_owned(),
            _ => String::new(),
        };
        assert_eq!(limit(MEMINFO, "", &files), 1_024_000_000);
        assert_eq!(limit(MEMINFO, "4:cpu:/a\n3:memory:/a/b\n", &files), 5000);
        assert_eq!(limit(MEMINFO, "0::/c\n", &files), 7000);
        assert_eq!(limit("", "rubbish\n0::\n::::\n", &|_| String::new()), u64::MAX);
    }

    #[test]
    fn small_machine_has_the_capped_shares() {
        let expected = Shares {
            cache: 256 * MIB,
            cold_index: 768 * MIB,
            bodies: 2 * GIB,
            connections: 12_288,
            calls: 256 << 20,
            jobs: GIB,
            tables: 16 << 20,
            memtable: 48 * MIB,
            state_cache: 3 << 30,
            reactors: 96,
        };
        assert_eq!(shares_of(24 * GIB), expected);
    }

    #[test]
    fn shares_grow_with_a_large_machine() {
        let expected = Shares {
            cache: 30 * GIB + 256 * MIB,
            cold_index: 16 * GIB,
            bodies: 17 * GIB,
            connections: 262_144,
            calls: 2176 << 20,
            jobs: 8 * GIB + 512 * MIB,
            tables: 76 << 20,
            memtable: 48 * MIB,
            state_cache: 64 << 30,
            reactors: 2048,
        };
        assert_eq!(shares_of(512 * GIB), expected);
    }

    #[test]
    fn shares_of_a_large_machine_with_sixty_disks_leave_half_of_its_memory() {
        for limit in [32, 64, 512, 4096].map(|gib| gib * GIB) {
            let Shares { cache, cold_index, bodies, calls, jobs, tables, memtable, state_cache, .. } = shares_of(limit);
            // Hosts get half as much as bodies, and record lists twice as much as tables.
            let sum = cache + cold_index + bodies * 3 / 2 + jobs + 3 * memtable;
            assert!(sum + (calls + 60 * 3 * tables + state_cache) as u64 <= limit / 2, "{limit}");
        }
    }

    #[test]
    fn unknown_memory_is_not_taken_for_a_large_machine() {
        let Shares { cache, bodies, state_cache, .. } = shares_of(UNKNOWN);
        assert_eq!([cache, bodies, state_cache as u64], [256 * MIB, 2 * GIB, 4 * GIB]);
    }
}
