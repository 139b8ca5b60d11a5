//! Saves the changes of a mount on its own machine, when the tree takes no writes from it.

use std::ffi::OsStr;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};

use client::file::rescue::LocalRescue;
use client::file::rescue::layout::{ContentChange, SavedInode};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use platform::Platform;
use tree::mode;

/// Every user can write there, and it outlasts a restart of the machine.
pub const DEFAULT_DIRECTORY: &str = "/var/tmp";
/// An inode whose path would be longer than this is saved at the top, under its number in the list.
const PATH_LEN_MAX: usize = 4000;

pub struct LocalDirectory {
    pub platform: Platform,
    pub path: PathBuf,
}

impl LocalRescue for LocalDirectory {
    fn save(&self, name: String, inodes: Vec<SavedInode>) -> LocalBoxFuture<'_, io::Result<String>> {
        let above = self.path.clone();
        let save = move || {
            let top = above.join(format!("bixi-lost+found-{name}"));
            make_all(&top, &inodes)?;
            File::open(above)?.sync_all().map(|()| top.display().to_string())
        };
        self.platform.blocking_pool().run(save).boxed_local()
    }
}

/// Everything belongs to the user of this process, and no other user can enter `top`.
fn make_all(top: &Path, inodes: &[SavedInode]) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(top)?;
    let mut paths: Vec<PathBuf> = Vec::new();
    let mut directories = vec![top.to_owned()];
    for inode in inodes {
        let mut path = inode.parent.map_or(top, |index| &paths[index]).join(OsStr::from_bytes(&inode.name));
        if path.as_os_str().len() > PATH_LEN_MAX {
            path = top.join(paths.len().to_string());
        }
        match inode.mode & mode::KIND {
            mode::DIRECTORY => {
                DirBuilder::new().mode(0o700).create(&path)?;
                directories.push(path.clone());
            }
            mode::SYMLINK => symlink(OsStr::from_bytes(&inode.target), &path)?,
            _ => make_file(&path, inode)?,
        }
        paths.push(path);
    }
    directories.iter().try_for_each(|directory| File::open(directory)?.sync_all())
}

fn make_file(path: &Path, inode: &SavedInode) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(inode.mode & 0o777 | 0o600).open(path)?;
    for change in &inode.content {
        match change {
            ContentChange::Write { offset, parts } => {
                file.seek(offset.map_or(SeekFrom::End(0), SeekFrom::Start))?;
                parts.iter().try_for_each(|part| file.write_all(part))?;
            }
            ContentChange::Truncate { size } => file.set_len(*size)?,
        }
    }
    file.sync_all()
}
