//! Keys that reach into a tree's snapshots. Pure.
//!
//! `hr/.snap/monday/pay` and `.snap/monday/hr/pay` are both an old version of `hr/pay`, and policies judge them as that.

/// The name under which every directory of a tree shows its snapshots.
const DIRECTORY: &str = ".snap";

/// Actions on what is current, and the actions that the same request needs on an old version.
const OF_OLD_VERSIONS: [(&str, &str); 8] = [
    ("s3:ListBucket", "s3:ListBucketVersions"),
    ("s3:GetObject", "s3:GetObjectVersion"),
    ("s3:GetObjectAcl", "s3:GetObjectVersionAcl"),
    ("s3:PutObjectAcl", "s3:PutObjectVersionAcl"),
    ("s3:GetObjectTagging", "s3:GetObjectVersionTagging"),
    ("s3:PutObjectTagging", "s3:PutObjectVersionTagging"),
    ("s3:DeleteObjectTagging", "s3:DeleteObjectVersionTagging"),
    ("s3:DeleteObject", "s3:DeleteObjectVersion"),
];

/// A key or prefix without its `.snap/NAME`; `None` if it has none. A prefix that ends before the snapshot's name does
/// stands for the whole directory.
pub fn live_path(path: &str) -> Option<String> {
    let mut start = 0;
    for name in path.split_inclusive('/') {
        if name.strip_suffix('/') == Some(DIRECTORY) {
            let inside = path[start + name.len()..].split_once('/').map_or("", |(_snapshot, inside)| inside);
            return Some(format!("{}{inside}", &path[..start]));
        }
        start += name.len();
    }
    None
}

/// The action that does to an old version what `action` does to the current one.
pub fn of_old_version(action: &'static str) -> &'static str {
    OF_OLD_VERSIONS.iter().find(|(current, _)| *current == action).map_or(action, |(_, old)| old)
}

pub fn of_current_version(action: &'static str) -> &'static str {
    OF_OLD_VERSIONS.iter().find(|(_, old)| *old == action).map_or(action, |(current, _)| current)
}

#[cfg(test)]
mod tests {
    use super::live_path;

    #[test]
    fn the_snapshot_is_cut_out_of_a_path() {
        for (path, live) in [
            (".snap/mon/hr/pay", Some("hr/pay")),
            ("hr/.snap/mon/pay", Some("hr/pay")),
            ("hr/.snap/mo", Some("hr/")),
            (".snap/", Some("")),
            (".snap", None),
            ("a.snap/mon/pay", None),
            (".snapshots/mon/pay", None),
        ] {
            assert_eq!(live_path(path).as_deref(), live, "{path}");
        }
    }
}
