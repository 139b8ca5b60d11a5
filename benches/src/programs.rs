//! `bixi bench file --programs`: how long everyday programs take in a directory.
//!
//! Each workload is prepared untimed. One that only reads is run once to warm the caches, and then timed by its median.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

const PAGE: u64 = 4096;
const FILES_IN_DIRECTORY: u32 = 20;
const REPEATS: usize = 5;
const SQLITE_COMMITS: &str = "
import sqlite3, sys
database = sqlite3.connect('rows.db', isolation_level=None)
database.execute('create table numbers (number)')
for number in range(int(sys.argv[1])):
    database.execute('insert into numbers values (?)', (number,))
";

pub struct Timing {
    pub workload: String,
    /// `None` if a program that it needs is not installed.
    pub seconds: Option<f64>,
}

/// What the workloads read, in a local directory.
pub struct Sources {
    dir: PathBuf,
    /// All counts are multiples of this; the workloads are meant for 1,000.
    scale: u32,
    /// Bytes of the file that is read at random.
    size: u64,
    has_git: bool,
    has_python: bool,
    numpy: Option<PathBuf>,
}

impl Sources {
    pub fn make(dir: &Path, scale: u32, size: u64) -> io::Result<Sources> {
        let numpy =
            Command::new("python3").args(["-c", "import numpy; print(numpy.__path__[0], end='')"]).output().ok();
        let sources = Sources {
            dir: dir.canonicalize()?,
            scale,
            size: size.max(PAGE),
            has_git: git(dir, &["--version"]).is_ok(),
            has_python: numpy.is_some(),
            numpy: numpy
                .filter(|found| found.status.success())
                .map(|found| String::from_utf8_lossy(&found.stdout).as_ref().into()),
        };
        write_small_files(&dir.join("archive"), sources.archived_count())?;
        run(Command::new("tar").args(["cf", "archive.tar", "archive"]).current_dir(dir))?;
        if sources.has_git {
            let repository = dir.join("repository");
            write_small_files(&repository, sources.tracked_count())?;
            let steps: [&[&str]; 4] = [&["init"], &["add", "."], &["commit", "-m", "files"], &["gc"]];
            steps.iter().try_for_each(|step| git(&repository, step))?;
        }
        Ok(sources)
    }

    /// Runs all workloads in an empty directory.
    pub fn measure(&self, dir: &Path) -> io::Result<Vec<Timing>> {
        let archived = self.archived_count();
        let tracked = self.tracked_count();
        let commits = self.scale.div_ceil(10) * 3;
        let mut tar = Command::new("tar");
        let unpack = seconds(|| run(tar.arg("xf").arg(self.dir.join("archive.tar")).current_dir(dir)))?;
        let list = median_seconds(|| run(Command::new("ls").args(["-lR", "archive"]).current_dir(dir)))?;
        let (clone, status) = self.has_git.then(|| self.measure_git(dir)).transpose()?.unzip();
        let rested_status = self.has_git.then(|| measure_status_after_rest(dir)).transpose()?;
        let import = self.numpy.as_ref().map(|numpy| measure_import(numpy, dir)).transpose()?;
        let (cached, uncached) = self.measure_reads(&dir.join("large"))?;
        let mut python = Command::new("python3");
        python.args(["-c", SQLITE_COMMITS, &commits.to_string()]).current_dir(dir);
        let sqlite = self.has_python.then(|| seconds(|| run(&mut python))).transpose()?;
        let timings = [
            (format!("git status, {tracked} files"), status),
            (format!("ls -lR, {archived} files"), Some(list)),
            ("import numpy".into(), import),
            ("random 4 KiB reads, cached".into(), Some(cached)),
            ("random 4 KiB reads, not cached".into(), Some(uncached)),
            (format!("tar xf, {archived} files"), Some(unpack)),
            ("git clone".into(), clone),
            (format!("SQLite, {commits} commits"), sqlite),
            ("git status after a rest of 1.5 s".into(), rested_status),
        ];
        Ok(timings.map(|(workload, seconds)| Timing { workload, seconds }).into())
    }

    fn archived_count(&self) -> u32 {
        self.scale.saturating_mul(5)
    }

    fn tracked_count(&self) -> u32 {
        self.scale.div_ceil(5).saturating_mul(7)
    }

    fn measure_git(&self, dir: &Path) -> io::Result<(f64, f64)> {
        let origin = self.dir.join("repository");
        let clone = seconds(|| git(dir, &["clone", "--no-local", &origin.to_string_lossy(), "clone"]))?;
        // Waits a second, because Git rereads every file whose timestamp is as recent as its index, until it can write
        // the index in a later second.
        run(Command::new("sleep").arg("1"))?;
        Ok((clone, median_seconds(|| git(&dir.join("clone"), &["status"]))?))
    }

    /// Measures the time of reads from the page cache, and of a tenth as many reads from the file system.
    fn measure_reads(&self, path: &Path) -> io::Result<(f64, f64)> {
        let mut file = File::create_new(path)?;
        io::copy(&mut File::open("/dev/urandom")?.take(self.size), &mut file)?;
        file.sync_all()?;
        let file = File::open(path)?;
        let read = |count: u64| {
            let offsets =
                (0..count).map(|index| (index.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16) % (self.size / PAGE) * PAGE);
            offsets.into_iter().try_for_each(|offset| file.read_exact_at(&mut [0; PAGE as usize], offset))
        };
        let count = u64::from(self.scale) * 20;
        let cached = median_seconds(|| read(count))?;
        // SAFETY: the descriptor is open. The call drops the file from the page cache.
        unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
        Ok((cached, seconds(|| read(count / 10))?))
    }
}

/// The rest is longer than the time for which the kernel may keep a mount's names and attributes.
fn measure_status_after_rest(dir: &Path) -> io::Result<f64> {
    run(Command::new("sleep").arg("1.5"))?;
    seconds(|| git(&dir.join("clone"), &["status"]))
}

fn measure_import(numpy: &Path, dir: &Path) -> io::Result<f64> {
    // A wheel keeps its shared libraries beside the package.
    for source in [numpy.to_owned(), numpy.with_extension("libs")].iter().filter(|source| source.exists()) {
        run(Command::new("cp").arg("-rLp").arg(source).arg(dir))?;
    }
    let mut python = Command::new("python3");
    python.args(["-c", "import numpy"]).env("PYTHONPATH", dir).env_remove("PYTHONDONTWRITEBYTECODE");
    median_seconds(|| run(&mut python))
}

/// Files of up to 12 KiB, in directories two deep.
fn write_small_files(top: &Path, count: u32) -> io::Result<()> {
    for number in 0..count {
        let leaf = number / FILES_IN_DIRECTORY;
        let dir = top.join(format!("{}/{leaf}", leaf / FILES_IN_DIRECTORY));
        fs::create_dir_all(&dir)?;
        fs::write(
            dir.join(format!("{number}.txt")),
            format!("line of file {number:010}\n").repeat(number as usize * 37 % 512),
        )?;
    }
    Ok(())
}

fn git(dir: &Path, args: &[&str]) -> io::Result<()> {
    let mut command = Command::new("git");
    command.env("GIT_CONFIG_GLOBAL", "/dev/null").args(["-c", "user.name=bench", "-c", "user.email=bench@localhost"]);
    run(command.args(args).current_dir(dir))
}

fn run(command: &mut Command) -> io::Result<()> {
    let program = command.get_program().display().to_string();
    let ended = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).output();
    match ended.map_err(|error| io::Error::other(format!("{program}: {error}")))? {
        ended if ended.status.success() => Ok(()),
        ended => Err(io::Error::other(format!("{program}: {}", String::from_utf8_lossy(&ended.stderr).trim()))),
    }
}

fn seconds(work: impl FnOnce() -> io::Result<()>) -> io::Result<f64> {
    let started = Instant::now();
    work().map(|()| started.elapsed().as_secs_f64())
}

fn median_seconds(mut work: impl FnMut() -> io::Result<()>) -> io::Result<f64> {
    work()?;
    let mut times = (0..REPEATS).map(|_| seconds(&mut work)).collect::<io::Result<Vec<f64>>>()?;
    times.sort_by(f64::total_cmp);
    Ok(times[REPEATS / 2])
}
