//! The procedures of NFS version 3. Each returns its encoded results.
//!
//! Changes carry the attributes before and after them. Other optional attributes are sent only where they are current and cost no further query; otherwise the client asks.

mod attributes;
mod content;
mod listing;
mod names;

use nfs3_types::nfs3::{Nfs3Option, nfs_fh3, post_op_attr, wcc_attr, wcc_data};
use proto::tree::change::{Dentry, Transition};
use proto::tree::rows::Attributes;

use super::convert;
use super::errors::Result;
use super::request::Request;
use super::served_file::ServedFile;

/// One call, with the file that its first handle names.
pub(super) struct Operation<'a> {
    pub file: &'a ServedFile,
}

impl Operation<'_> {
    pub async fn run(&self, request: Request) -> Result<Vec<u8>> {
        if request.is_change() {
            self.file.require_writable_export().await?;
        }
        let at = |name| Dentry { parent: self.file.id.inode, name };
        match request {
            Request::GetAttributes => self.get_attributes().await,
            Request::SetAttributes { new, guard } => self.set_attributes(&new, guard).await,
            Request::Lookup { name } => self.lookup(at(name)).await,
            Request::Access { wanted } => self.access(wanted).await,
            Request::ReadLink => self.read_link().await,
            Request::Read { offset, len } => self.read(offset, len).await,
            Request::Write { offset, data, .. } => self.write(offset, data).await,
            Request::Create { name, how } => self.create(at(name), how).await,
            Request::MakeDirectory { name, initial } => self.make_directory(at(name), &initial).await,
            Request::MakeSymlink { name, initial, target } => self.make_symlink(at(name), &initial, target).await,
            Request::MakeNode { name, what } => self.make_node(at(name), what).await,
            Request::Remove { name, is_directory } => self.remove(at(name), is_directory).await,
            Request::Rename { name, new_directory, new_name } => {
                self.rename(at(name), self.destination(&new_directory, new_name)?).await
            }
            Request::Link { directory, name } => self.link(self.destination(&directory, name)?).await,
            Request::List { cookie, len_max } => self.list(cookie, len_max).await,
            Request::ListWithAttributes { cookie, len_max } => self.list_with_attributes(cookie, len_max).await,
            Request::Space => self.space().await,
            Request::Capabilities => self.capabilities().await,
            Request::PathLimits => self.path_limits().await,
            Request::Commit => self.commit().await,
        }
    }

    fn handle(&self, inode: u64) -> nfs_fh3 {
        nfs_fh3 { data: self.file.handle_of(inode).into() }
    }

    /// A client keeps its cache if the attributes before a change are those that it has.
    fn wcc(&self, transition: Option<&Transition>) -> wcc_data {
        let Some(Transition { before, after }) = transition else { return wcc_data::default() };
        let brief = |of: Attributes| wcc_attr {
            size: of.size,
            mtime: convert::nfs_time(of.modified),
            ctime: convert::nfs_time(of.changed),
        };
        wcc_data { before: before.map(brief).map_or(Nfs3Option::None, Nfs3Option::Some), after: self.post_op(after) }
    }

    fn post_op(&self, attributes: &Attributes) -> post_op_attr {
        Nfs3Option::Some(convert::attributes(self.file.file_system(), attributes))
    }
}
