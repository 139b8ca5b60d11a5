//! What a serving side says of connections that it ended.

use std::io::Write;
use std::sync::{Arc, Mutex};

use tracing::subscriber::DefaultGuard;

/// The lines that this thread has logged since `Log::start`; servers of `platform::run` run on it too.
pub struct Log {
    written: Written,
    _until: DefaultGuard,
}

#[derive(Clone, Default)]
struct Written(Arc<Mutex<Vec<u8>>>);

impl Write for Written {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().expect("nobody panicked").extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Log {
    /// From now on, until it is dropped.
    pub fn start() -> Log {
        let written = Written::default();
        let out = written.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_max_level(tracing::Level::DEBUG)
            .with_ansi(false)
            .without_time()
            .with_writer(move || out.clone());
        Log { written, _until: tracing::subscriber::set_default(subscriber.finish()) }
    }

    /// The lines about ended connections that were logged since the last call, one for each connection.
    pub fn take(&self) -> Vec<String> {
        let bytes = std::mem::take(&mut *self.written.0.lock().expect("nobody panicked"));
        let text = String::from_utf8(bytes).expect("text");
        text.lines().filter(|line| line.contains(" rpc::server: ")).map(str::to_owned).collect()
    }
}
