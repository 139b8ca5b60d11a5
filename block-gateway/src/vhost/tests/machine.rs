//! A process that serves a device: a thread with a reactor of its own, which can be stopped or killed.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread::JoinHandle;

use tokio::sync::oneshot;

use super::disk::Disk;
use crate::vhost::{Options, Server};

enum Shutdown {
    Stop,
    Death,
}

pub struct Machine {
    path: PathBuf,
    end: oneshot::Sender<Shutdown>,
    thread: JoinHandle<()>,
}

/// The path of a socket that no other test has.
pub fn socket_path() -> PathBuf {
    static NUMBER: AtomicUsize = AtomicUsize::new(0);
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    std::env::temp_dir().join(format!("bixi-vhost-{}-{number}", std::process::id()))
}

impl Machine {
    /// Serves four queues under the name "volume".
    pub fn start(disk: &Disk) -> Machine {
        Machine::start_at(disk, socket_path())
    }

    #[expect(clippy::disallowed_methods, reason = "the guest has to run beside the process that serves it")]
    pub fn start_at(disk: &Disk, path: PathBuf) -> Machine {
        let (end, ended) = oneshot::channel();
        let (ready, listens) = mpsc::channel();
        let disk = disk.clone();
        let socket = path.clone();
        let thread = std::thread::spawn(move || {
            platform::run(|platform| async move {
                let options = Options { queues: 4, ..Options::new("volume") };
                let server = Server::start(&platform, &socket, Rc::new(disk), &options).unwrap();
                ready.send(()).unwrap();
                match ended.await {
                    Ok(Shutdown::Stop) => server.stop().await.unwrap(),
                    // What is in flight is forgotten with the reactor.
                    Ok(Shutdown::Death) | Err(_) => {}
                }
            });
        });
        listens.recv().unwrap();
        Machine { path, end, thread }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Stops the server cleanly, after it has completed the requests in flight.
    pub fn stop(self) {
        assert!(self.end.send(Shutdown::Stop).is_ok());
        self.thread.join().unwrap();
    }

    /// Ends at once; returns the path.
    pub fn die(self) -> PathBuf {
        assert!(self.end.send(Shutdown::Death).is_ok());
        self.thread.join().unwrap();
        // The session's thread ends by itself, and removing its socket file is the last thing that it does.
        while self.path.exists() {
            std::thread::yield_now();
        }
        self.path
    }
}
