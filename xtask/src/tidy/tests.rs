//! Each rule on a small made-up tree.

use std::fs;
use std::path::PathBuf;

use super::{Report, run};

/// A workspace in a temporary folder, removed when dropped.
struct Tree {
    root: PathBuf,
}

impl Tree {
    /// A workspace of `types`, `platform`, `client` and the root program, without findings.
    fn new(name: &str) -> Tree {
        let root = std::env::temp_dir().join(format!("bixi-tidy-{}-{name}", std::process::id()));
        let tree = Tree { root };
        tree.write(
            "Cargo.toml",
            "[workspace]\nmembers = ['lib/types', 'lib/platform', 'client']\n[workspace.dependencies]\n\
             types = { path = 'lib/types' }\nplatform = { path = 'lib/platform' }\nclient = { path = 'client' }\n\
             tokio = '1'\nring = '0.17'\nio-uring = '0.7'\nprost-old = { package = 'prost', version = '0.11' }\n\
             tls = { package = 'rustls', version = '0.23' }\n\
             [package]\nname = 'bixi'\n[dependencies]\nclient.workspace = true\ntokio.workspace = true\n",
        );
        tree.write("src/main.rs", "//! The program.\nuse tokio::sync::mpsc;\nfn main() {}\n");
        tree.member("lib/types", "");
        tree.member("lib/platform", "types.workspace = true\ntokio.workspace = true\nio-uring.workspace = true\n");
        tree.member(
            "client",
            "types.workspace = true\nplatform = { path = '../lib/platform' }\ntokio.workspace = true\n",
        );
        tree
    }

    fn member(&self, folder: &str, dependencies: &str) {
        self.write(
            &format!("{folder}/Cargo.toml"),
            &format!("[package]\nname = 'bixi-{folder}'\n[dependencies]\n{dependencies}"),
        );
        self.write(&format!("{folder}/src/lib.rs"), "//! A crate.\n");
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.root.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn report(&self) -> Report {
        run(&self.root).unwrap()
    }

    /// The findings as lines `place: text`.
    fn findings(&self) -> Vec<String> {
        self.report().findings.into_iter().map(|finding| format!("{}: {}", finding.place, finding.text)).collect()
    }

    /// Asserts that there is one finding, with these parts.
    fn assert_one(&self, parts: &[&str]) {
        let findings = self.findings();
        assert_eq!(findings.len(), 1, "{findings:?}");
        for part in parts {
            assert!(findings[0].contains(part), "{part} in {findings:?}");
        }
    }
}

impl Drop for Tree {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.root).unwrap();
    }
}

#[test]
fn a_tidy_tree_has_no_findings() {
    let tree = Tree::new("tidy");
    tree.write(
        "lib/platform/src/lib.rs",
        "//! P.\nmod disk;\nuse io_uring::IoUring;\nuse tokio::{net, time::sleep};\n",
    );
    tree.write("lib/platform/src/disk.rs", "//! D.\nmod file { mod deep; }\n// todo!() is only named here\n");
    tree.write("lib/platform/src/disk/file/deep.rs", "//! E.\nconst TEXT: &str = \"dbg!(io_uring::x)\";\n");
    tree.write("lib/platform/tests/contract.rs", "//! T.\nmod shared;\n");
    tree.write("lib/platform/tests/shared/mod.rs", "//! S.\n");
    tree.write("client/src/bin/tool.rs", "//! B.\nfn main() { tokio::select! { biased; _ = x => {} } }\n");
    assert_eq!(tree.findings(), Vec::<String>::new());
    assert!(tree.report().is_good());
    assert!(tree.report().to_string().contains("9 files, 0 errors"));
}

#[test]
fn a_dependency_must_lead_to_a_lower_layer() {
    let tree = Tree::new("layer-up");
    tree.member("lib/types", "[dev-dependencies]\nplatform.workspace = true\n");
    tree.assert_one(&["lib/types/Cargo.toml", "layer 0 depends on `lib/platform` of layer 2"]);
    let tree = Tree::new("layer-target");
    tree.member("lib/platform", "[target.'cfg(unix)'.dependencies]\nclient = { path = '../../client' }\n");
    tree.assert_one(&["lib/platform/Cargo.toml", "layer 2 depends on `client` of layer 4"]);
}

#[test]
fn a_member_must_have_a_layer() {
    let tree = Tree::new("no-layer");
    tree.member("common", "");
    let manifest = fs::read_to_string(tree.root.join("Cargo.toml")).unwrap();
    tree.write("Cargo.toml", &manifest.replace("'client']", "'client', 'common']"));
    tree.assert_one(&["common/Cargo.toml", "has no layer"]);
}

#[test]
fn a_foreign_package_is_listed_only_by_its_crate() {
    let tree = Tree::new("package-manifest");
    tree.member("client", "ring.workspace = true\n");
    tree.assert_one(&["client/Cargo.toml", "`ring` may only be used in lib/crypto/"]);
    tree.member("client", "tls.workspace = true\n");
    tree.assert_one(&["client/Cargo.toml", "`tls` may only be used in lib/platform/"]);
    tree.member("client", "prost-old.workspace = true\n");
    tree.assert_one(&["client/Cargo.toml", "`prost-old` may only be used in metaserver/src/consensus"]);
}

#[test]
fn a_foreign_package_is_named_only_in_its_place() {
    let tree = Tree::new("package-source");
    tree.member("lib/platform", "ring.workspace = true\n");
    for (text, line) in [
        ("use ring::rand;\n", 2),
        ("\nfn f() { ring::rand::f(); }\n", 3),
        ("use {std::fs, ring};\n", 2),
        ("use ::ring::rand;\n", 2),
    ] {
        tree.write("lib/platform/src/lib.rs", &format!("//! P.\n{text}"));
        tree.assert_one(&[&format!("lib/platform/src/lib.rs:{line}: `ring` may only be used in")]);
    }
    for text in ["use crate::ring;\nfn f() { ring::g(); }\n", "fn ring() {}\n", "/// ring::rand\nfn f() {}\n"] {
        tree.write("lib/platform/src/lib.rs", &format!("//! P.\n{text}"));
        assert_eq!(tree.findings(), Vec::<String>::new());
    }
    tree.write("lib/platform/src/lib.rs", "//! P.\nmod random_source;\n");
    tree.write("lib/platform/src/random_source.rs", "//! R.\nuse ring::rand;\n");
    assert_eq!(tree.findings(), Vec::<String>::new());
}

#[test]
fn what_touches_the_machine_in_tokio_is_named_only_in_platform() {
    let tree = Tree::new("package-tokio");
    tree.write("client/src/lib.rs", "//! C.\nuse tokio::{sync::mpsc,\n    time::sleep};\n");
    tree.assert_one(&["client/src/lib.rs:3: `tokio::time` may only be used in lib/platform/"]);
    tree.write("client/src/lib.rs", "//! C.\nfn f() { tokio::spawn(g()); }\n");
    tree.assert_one(&["client/src/lib.rs:2: `tokio::spawn` may only be used in lib/platform/"]);
    let tree = Tree::new("package-program");
    tree.write("src/main.rs", "//! M.\nuse tokio::sync::Notify;\nuse tokio::time_util::X;\n");
    tree.assert_one(&["src/main.rs:3", "tokio::sync and tokio::io only, not tokio::time_util"]);
    tree.write("src/main.rs", "//! M.\nuse tokio::net::TcpStream;\n");
    tree.assert_one(&["src/main.rs:2", "`tokio::net` may only be used in lib/platform/"]);
}

#[test]
fn every_file_opens_with_a_header() {
    let tree = Tree::new("header");
    tree.write("lib/types/src/lib.rs", "// Not a header.\n");
    tree.assert_one(&["lib/types/src/lib.rs: does not open with a module header"]);
}

#[test]
fn a_file_that_no_mod_line_reaches_is_dead() {
    let tree = Tree::new("dead");
    tree.write("lib/types/src/lib.rs", "//! T.\nmod alive;\n");
    tree.write("lib/types/src/alive.rs", "//! A.\n// mod dead;\n");
    tree.write("lib/types/src/alive/dead.rs", "//! D.\n");
    tree.assert_one(&["lib/types/src/alive/dead.rs: no `mod` line leads here"]);
    tree.write("lib/types/src/alive.rs", "//! A.\n#[path = \"alive/dead.rs\"]\nmod dead;\n");
    tree.assert_one(&["lib/types/src/alive.rs:2: `#[path]`"]);
}

#[test]
fn unfinished_code_compiled_in_paths_and_unordered_selects_are_errors() {
    let tree = Tree::new("unfinished");
    for (code, name) in [
        ("fn f() { todo!(\"later\") }", "`todo!`"),
        ("fn f() { unimplemented!() }", "`unimplemented!`"),
        ("const P: &str = env!(\"CARGO_MANIFEST_DIR\");", "the checkout's path"),
        ("fn f() { dbg!(1); }", "`dbg!`"),
        ("#[ignore = \"slow\"]\nfn f() {}", "`#[ignore`"),
        ("fn f() { tokio::select! { _ = x => {} } }", "`select!` without"),
    ] {
        tree.write("lib/types/src/lib.rs", &format!("//! T.\n{code}\n"));
        tree.assert_one(&["lib/types/src/lib.rs:2", name]);
    }
}

#[test]
fn long_files_are_warned_of_and_very_long_ones_refused() {
    let tree = Tree::new("long");
    let text = |lines: usize| "//! T.\n".repeat(lines);
    tree.write("lib/types/src/lib.rs", &text(600));
    assert_eq!(tree.findings(), Vec::<String>::new());
    tree.write("lib/types/src/lib.rs", &text(601));
    tree.assert_one(&["lib/types/src/lib.rs: 601 lines"]);
    assert!(tree.report().is_good());
    tree.write("lib/types/src/lib.rs", &text(1101));
    tree.assert_one(&["lib/types/src/lib.rs: 1101 lines"]);
    assert!(!tree.report().is_good());
}

#[test]
fn neither_two_nor_three_files_may_form_a_cycle() {
    let tree = Tree::new("cycle");
    tree.write("lib/types/src/lib.rs", "//! T.\nmod a;\nmod b;\nmod c;\n");
    tree.write("lib/types/src/a.rs", "//! A.\nuse crate::b::B;\n");
    tree.write("lib/types/src/b.rs", "//! B.\nfn f() { super::c::g(); }\n");
    for code in ["mod tests { use crate::a::A; }", "use other::a::A; // crate::a", "mod inline { use super::a; }"] {
        tree.write("lib/types/src/c.rs", &format!("//! C.\n{code}\n"));
        assert_eq!(tree.findings(), Vec::<String>::new(), "{code}");
    }
    for code in ["use crate::{a::{self}};", "fn g() { super::a::f() }", "mod tests {} use crate::a::A;"] {
        tree.write("lib/types/src/c.rs", &format!("//! C.\n{code}\n"));
        tree.assert_one(&["lib/types/src/a.rs: import cycle: a.rs -> b.rs -> c.rs -> a.rs"]);
    }
    tree.write("lib/types/src/c.rs", "//! C.\nuse super::b::B;\n");
    tree.assert_one(&["lib/types/src/b.rs: import cycle: b.rs -> c.rs -> b.rs"]);
}

#[test]
fn a_folder_and_its_sibling_may_not_import_each_other() {
    let tree = Tree::new("folders");
    tree.write("client/src/lib.rs", "//! T.\nmod a;\nmod b;\nuse b::B;\n");
    tree.write("client/src/a.rs", "//! A.\nuse crate::b::c::C;\n");
    tree.write("client/src/b/mod.rs", "//! B.\nmod c;\nmod d;\nmod tests;\nuse self::c::C;\n");
    tree.write("client/src/b/c.rs", "//! C.\nuse super::B;\n");
    tree.write("client/src/b/tests.rs", "//! T.\nuse crate::a::A;\n");
    for code in ["use crate::Error;", "use super::c::C;", "mod tests { use crate::a::A; }"] {
        tree.write("client/src/b/d.rs", &format!("//! D.\n{code}\n"));
        assert_eq!(tree.findings(), Vec::<String>::new(), "{code}");
    }
    for code in ["use crate::a::A;", "fn f() { super::super::a::g() }"] {
        tree.write("client/src/b/d.rs", &format!("//! D.\n{code}\n"));
        tree.assert_one(&[
            "client/src/b: folders import each other: b -> a -> b (b/d.rs imports a.rs, a.rs imports b/c.rs)",
        ]);
    }
}

#[test]
fn a_long_cycle_through_a_nested_folder_is_found() {
    let tree = Tree::new("folders-nested");
    tree.write("client/src/lib.rs", "//! T.\nmod top;\n");
    tree.write("client/src/top/mod.rs", "//! T.\nmod a;\nmod b;\nmod c;\n");
    tree.write("client/src/top/a.rs", "//! A.\nmod part;\n");
    tree.write("client/src/top/a/part.rs", "//! P.\nuse crate::top::b::B;\n");
    tree.write("client/src/top/b.rs", "//! B.\nuse super::c::C;\n");
    tree.write("client/src/top/c.rs", "//! C.\nuse super::a::A;\n");
    tree.assert_one(&["folders import each other: top/a -> top/b -> top/c -> top/a"]);
}

#[test]
fn a_file_of_tests_does_not_make_a_folder() {
    let tree = Tree::new("folders-tests");
    tree.write("client/src/lib.rs", "//! T.\nmod a;\nmod b;\n");
    tree.write("client/src/a.rs", "//! A.\nmod tests;\nuse crate::b::B;\n");
    tree.write("client/src/a/tests.rs", "//! T.\n");
    tree.write("client/src/b.rs", "//! B.\nuse crate::a::A;\n");
    tree.assert_one(&["import cycle: a.rs -> b.rs -> a.rs"]);
}

#[test]
fn a_cycle_through_the_root_of_a_program_is_found() {
    let tree = Tree::new("cycle-root");
    tree.write("src/main.rs", "//! M.\nmod a;\nmod b;\nuse a::A;\n");
    tree.write("src/a.rs", "//! A.\nuse crate::b::B;\n");
    tree.write("src/b.rs", "//! B.\nuse crate::Error;\n");
    tree.assert_one(&["a.rs -> b.rs -> main.rs -> a.rs"]);
}

#[test]
fn a_home_made_name_is_refused_with_its_standard_term() {
    let tree = Tree::new("words");
    for (code, advice) in [
        ("struct Farewells;", "chunk release queue"),
        ("pub enum NbdDoor {}", "gateway"),
        ("type LaidOut = u8;", "restripe backlog"),
        ("trait Inner {}", "too general"),
    ] {
        tree.write("lib/types/src/lib.rs", &format!("//! T.\n{code}\n"));
        tree.assert_one(&["lib/types/src/lib.rs:2", advice]);
    }
    let allowed =
        "struct LogEnd; struct Extender; const FILE: &str = \"ballot\"; impl Deref for A { type Target = B; }";
    tree.write("lib/types/src/lib.rs", &format!("//! T.\n{allowed}\nmod disk_census;\n"));
    tree.write("lib/types/src/disk_census/mod.rs", "//! C.\n");
    tree.assert_one(&["lib/types/src/disk_census/mod.rs: `disk_census`", "inventory check"]);
}

#[test]
fn a_comment_may_not_point_outside_the_repository() {
    let tree = Tree::new("references");
    tree.write("docs/formats.md", "");
    for (comment, reference) in [
        ("/// Safe (ARCHITECTURE 4, rule 5).", "ARCHITECTURE"),
        ("// See attack\n// list 48.", "attack list 48"),
        ("fn f() {} /* Issue #3 */", "issue 3"),
        ("// In `../design/formats.md`.", "../design/formats.md"),
    ] {
        tree.write("lib/types/src/lib.rs", &format!("//! T.\n{comment}\n"));
        tree.assert_one(&["lib/types/src/lib.rs:2", reference, "points outside"]);
    }
    let allowed = "//! docs/formats.md, [x](../../docs/formats.md#keys), <https://a.example/b.md>, RFC 1321, `WORDS`.\n\
                   // One decision: 3 copies.\nconst TEXT: &str = \"// issue 3\";\n";
    tree.write("lib/types/src/lib.rs", allowed);
    assert_eq!(tree.findings(), Vec::<String>::new());
}

#[test]
fn locks_and_atomics_outside_the_shared_types_are_refused() {
    let tree = Tree::new("sharing");
    tree.write("lib/platform/src/lib.rs", "//! P.\nuse std::sync::Mutex;\n");
    for shared in [
        "use std::sync::{Arc, RwLock};",
        "struct Hits(std::sync::atomic::AtomicU64);",
        "use platform::shared::Shared;",
        "static mut HITS: u64 = 0;",
        "struct Rows(Arc<tokio::sync::Mutex<u8>>);",
    ] {
        tree.write("client/src/lib.rs", &format!("//! C.\nuse tokio::sync::Mutex;\n{shared}\n"));
        tree.assert_one(&["client/src/lib.rs:3", "shared between threads"]);
    }
}

#[test]
fn a_let_may_not_pack_several_values() {
    let tree = Tree::new("bindings");
    for code in ["let (a, mut b) = (f(1, 2), [3]);", "let (a, b): (u8, u8) = (1, 2,);", "let ((a, b), c) = (f(), 1);"] {
        tree.write("lib/types/src/lib.rs", &format!("//! T.\nfn f() {{ {code} }}\n"));
        tree.assert_one(&["lib/types/src/lib.rs:2", "its own `let`"]);
    }
    for code in [
        "let (a, b) = f(1, 2);",
        "let (a, b) = (f(1, 2));",
        "let (a, b) = (1, 2).max(c);",
        "let point = (1, 2);",
        "let (Some(a), None) = (b, c) else { return };",
        "if let (0, a) = (b, c) {}",
    ] {
        tree.write("lib/types/src/lib.rs", &format!("//! T.\nfn f() {{ {code} }}\n"));
        assert_eq!(tree.findings(), Vec::<String>::new(), "{code}");
    }
}

#[test]
fn background_work_scans_no_table_on_the_reactor() {
    let tree = Tree::new("scans");
    let is_refused = |code: &str| {
        tree.write("metaserver/src/server/maintenance/mod.rs", &format!("//! M.\nfn f() {{ {code} }}\n"));
        tree.findings().iter().any(|finding| finding.contains("scanned on the reactor"))
    };
    for code in [
        "Txn::new(context.replica.store()).table(CLONE);",
        "context.replica.store().scan(start, None, visit);",
        "trees::inspect(context.replica.store(), bucket, read);",
        "let store = context.replica.store(); store.scan(start, None, visit);",
        "let store = context.replica.store(); Txn::new(store);",
    ] {
        assert!(is_refused(code), "{code}");
    }
    for code in ["context.read_tables(|txn| txn.table(CLONE));", "context.replica.store().look_up(platform, read);"] {
        assert!(!is_refused(code), "{code}");
    }
}

#[test]
fn a_stored_counter_changes_only_through_its_checks() {
    let tree = Tree::new("counters");
    let row =
        "struct Row { #[prost(uint64, tag = \"1\")] pub holds: u64, #[prost(uint64, tag = \"2\")] pub epoch: u64 }";
    tree.write("lib/proto/src/lib.rs", &format!("//! P.\n{row}\n"));
    let is_refused = |code: &str| {
        let checked = "counters.lowered(StoredCounter::Holds, self.row.holds.into(), 1);";
        tree.write("metaserver/src/apply/mod.rs", &format!("//! A.\nfn f() {{ {checked} {code} }}\n"));
        tree.findings().iter().any(|finding| finding.contains("is changed unchecked"))
    };
    for code in [
        "row.holds -= 1;",
        "row.holds += 1;",
        "row.epoch -= 1;",
        "self.row.holds = self.row.holds.saturating_sub(1);",
        "put(Row { holds: row.holds + 1, ..row });",
        "let holds = row.holds - 1;",
    ] {
        assert!(is_refused(code), "{code}");
    }
    for code in ["row.epoch += 1;", "let left = row.holds - 1;", "self.budget -= 1;", "row.holds = 0;"] {
        assert!(!is_refused(code), "{code}");
    }
}
