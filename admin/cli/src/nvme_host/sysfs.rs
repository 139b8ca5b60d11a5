//! The subsystems of Bixi that the kernel is connected to.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use block_gateway::nvme::names;
use types::export::public_part;

use crate::failure::Failure;

/// How long to wait for the removal of a path that another thread or program has begun.
const REMOVAL_PATIENCE: Duration = Duration::from_secs(90);
const REMOVAL_CHECK_PERIOD: Duration = Duration::from_millis(20);

/// An export as the kernel has it.
#[derive(Clone)]
pub struct Subsystem {
    pub export: String,
    pub serial: String,
    /// Absent until a path has been optimized.
    pub device: Option<PathBuf>,
    pub controllers: Vec<Controller>,
}

/// One path.
#[derive(Clone)]
pub struct Controller {
    pub directory: PathBuf,
    pub address: Option<SocketAddr>,
    pub host_nqn: String,
    pub is_live: bool,
    pub is_optimized: bool,
}

/// Returns the Bixi subsystems that have at least one controller.
pub fn subsystems() -> Vec<Subsystem> {
    let all =
        entries(Path::new("/sys/class/nvme-subsystem")).into_iter().filter_map(|(_, path)| Subsystem::read(&path));
    all.filter(|subsystem| !subsystem.controllers.is_empty()).collect()
}

pub fn of_export(export: &str) -> Option<Subsystem> {
    subsystems().into_iter().find(|subsystem| subsystem.export == export)
}

/// All exports of one volume or snapshot.
pub fn of_serial(serial: &str) -> Vec<Subsystem> {
    subsystems().into_iter().filter(|subsystem| subsystem.serial == serial).collect()
}

impl Subsystem {
    fn read(directory: &Path) -> Option<Subsystem> {
        let export = public_part(names::wire_name(&attribute(directory, "subsysnqn"))?).to_owned();
        // `nvme3` is a controller, and `nvme0n1` the device.
        let numbered = entries(directory)
            .into_iter()
            .filter_map(|(name, path)| Some((name.strip_prefix("nvme")?.to_owned(), path)));
        let (controllers, devices): (Vec<_>, Vec<_>) = numbered.partition(|(number, _)| number.parse::<u32>().is_ok());
        Some(Subsystem {
            export,
            serial: attribute(directory, "serial"),
            device: devices.first().map(|(number, _)| PathBuf::from(format!("/dev/nvme{number}"))),
            controllers: controllers.into_iter().map(|(_, directory)| Controller::read(directory)).collect(),
        })
    }

    pub fn is_served(&self) -> bool {
        self.controllers.iter().any(|controller| controller.is_optimized)
    }

    /// Returns the size of the subsystem's block device.
    pub fn size(&self) -> Option<u64> {
        let directory = Path::new("/sys/class/block").join(self.device.as_ref()?.file_name()?);
        Some(attribute(&directory, "size").parse::<u64>().ok()? * 512)
    }

    /// Writes out what the kernel has cached of the subsystem's block device. Fails if the device is mounted or
    /// otherwise in exclusive use.
    pub fn flush_unused(&self) -> Result<(), Failure> {
        let Some(device) = self.device.as_ref().filter(|device| device.exists()) else { return Ok(()) };
        match OpenOptions::new().read(true).custom_flags(libc::O_EXCL).open(device).and_then(|file| file.sync_all()) {
            Err(error) if error.raw_os_error() == Some(libc::EBUSY) => {
                Err(Failure::conflict(format!("{} is in use; unmount it first", device.display())))
            }
            flushed => flushed.map_err(|error| Failure::caused(&format!("cannot flush {}", device.display()), &error)),
        }
    }

    pub fn disconnect(&self) -> Result<(), Failure> {
        self.controllers.iter().try_for_each(Controller::delete)
    }
}

impl Controller {
    fn read(directory: PathBuf) -> Controller {
        let is_live = attribute(&directory, "state") == "live";
        let is_optimized =
            is_live && entries(&directory).iter().any(|(_, path)| attribute(path, "ana_state") == "optimized");
        Controller {
            address: parse_address(&attribute(&directory, "address")),
            host_nqn: attribute(&directory, "hostnqn"),
            is_live,
            is_optimized,
            directory,
        }
    }

    /// Returns when the path is gone. The kernel, another thread or another program may be removing it at the same time.
    pub fn delete(&self) -> Result<(), Failure> {
        let switch = self.directory.join("delete_controller");
        let Err(error) = OpenOptions::new().write(true).open(&switch).and_then(|mut file| file.write_all(b"1")) else {
            return Ok(());
        };
        // A removal takes this file away before the directory, which stays until the path's requests have ended.
        if switch.exists() {
            return Err(Failure::caused("cannot remove an NVMe path", &error));
        }
        for _ in 0..REMOVAL_PATIENCE.div_duration_f64(REMOVAL_CHECK_PERIOD) as u32 {
            // If the file is back, a new path has got the same number.
            if !self.directory.exists() || switch.exists() {
                return Ok(());
            }
            std::thread::sleep(REMOVAL_CHECK_PERIOD);
        }
        let directory = self.directory.display();
        Err(Failure::conflict(format!("the kernel is still removing the NVMe path {directory}; try again")))
    }
}

/// From `traddr=HOST,trsvcid=PORT,...`.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let value = |key: &str| text.split(',').find_map(|pair| pair.strip_prefix(key));
    Some(SocketAddr::new(value("traddr=")?.parse().ok()?, value("trsvcid=")?.parse().ok()?))
}

/// Reads a sysfs attribute. Returns an empty string if it does not exist.
pub fn attribute(directory: &Path, name: &str) -> String {
    fs::read_to_string(directory.join(name)).unwrap_or_default().trim().to_owned()
}

fn entries(directory: &Path) -> Vec<(String, PathBuf)> {
    let all = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut all = Vec::from_iter(all.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path())));
    all.sort();
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delete_waits_for_a_removal_that_has_begun_and_reports_any_other_failure() {
        let controller = Controller::read(std::env::temp_dir().join(format!("bixi-nvme-{}", std::process::id())));
        let switch = controller.directory.join("delete_controller");
        fs::create_dir_all(&switch).expect("something that cannot be written");
        assert!(controller.delete().is_err());

        fs::remove_dir(&switch).expect("the removal begins");
        std::thread::scope(|scope| {
            scope.spawn(|| {
                std::thread::sleep(REMOVAL_CHECK_PERIOD * 3);
                fs::remove_dir(&controller.directory).expect("nothing was created there");
            });
            assert!(controller.delete().is_ok() && !controller.directory.exists());
        });
        assert!(controller.delete().is_ok());
    }
}
